//go:build unix

package compat_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/ports"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// startJobd runs a single node and waits until it is the leader.
func startJobd(t *testing.T, args ...string) *testserver.Process {
	return testserver.Start(t, testserver.Spec{
		Binary: binary(t, "jobd"),
		Args:   func(p testserver.Place) []string { return append([]string{"--addr", ports.Addr(p.Port)}, args...) },
		Ready: func(ctx context.Context, at testserver.Ask) error {
			conn, err := testserver.NewWitness(ctx, "tcp", at.Addr, nil)
			if err != nil {
				return err
			}
			defer conn.Close()
			_, err = conn.Do("HELLO", "FD1")
			return err
		},
	})
}

// connect opens a plain RESP connection, which shares no code with the jobs client.
func connect(t *testing.T, node *testserver.Process) *testserver.Witness {
	conn, err := testserver.NewWitness(t.Context(), "tcp", node.Addr(), nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ask(t, conn, "HELLO FD1")
	return conn
}

// ask formats a request, splits it at spaces and sends it. It fails the test on error.
func ask(t *testing.T, conn *testserver.Witness, format string, args ...any) any {
	t.Helper()
	request := fmt.Sprintf(format, args...)
	reply, err := conn.Do(strings.Split(request, " ")...)
	require.NoError(t, err, request)
	return reply
}

// Field indexes in the array that jobd returns for a job.
const idField, stateField, tokenField, untilField, submittedField = 0, 7, 9, 10, 15

// lease leases the next job of a queue for a day and returns its token.
func lease(t *testing.T, conn *testserver.Witness, queue string) string {
	jobs := ask(t, conn, "LEASE %s worker 1 86400000 0", queue).([]any)
	require.Len(t, jobs, 1)
	return fmt.Sprint(jobs[0].([]any)[tokenField])
}

// addShape adds the path and type of each leaf of a decoded RESP or JSON value.
func (f *facts) addShape(path string, value any) {
	switch v := value.(type) {
	case []any:
		for i, element := range v {
			f.addShape(fmt.Sprintf("%s[%d]", path, i), element)
		}
	case map[string]any:
		for key, element := range v {
			f.addShape(path+"."+key, element)
		}
	default:
		f.add("%s %T", path, value)
	}
}

func TestReleasedJobdRequestsGetTheSameReplies(t *testing.T) {
	conn := connect(t, startJobd(t, t.TempDir()))
	var f facts
	step := 0
	try := func(token string, requests ...string) {
		for _, request := range requests {
			step++
			label := fmt.Sprintf("%02d %s:", step, request)
			reply, err := conn.Do(strings.Fields(strings.Replace(request, "TOKEN", token, 1))...)
			if refusal, ok := errors.AsType[testserver.Error](err); ok {
				f.add("%s -%s", label, strings.Fields(string(refusal))[0])
				continue
			}
			require.NoError(t, err, request)
			if text, ok := reply.(string); ok {
				f.add("%s +%s", label, text)
				continue
			}
			f.addShape(label+" reply", reply)
		}
	}
	try("", "PING", "SUBMIT a q x PRIORITY 1 DUE 1 TRIES 1 BACKOFF 1", "SUBMIT a q x", "SUBMIT a q y",
		"SUBMIT b q x SINCE 1", "GET a", "GET b", "LIST QUEUE q STATE waiting AFTER 0 COUNT 5 FULL 1")
	try(lease(t, conn, "q"), "RENEW a TOKEN 3600000", "FAIL a TOKEN output", "RENEW a TOKEN 3600000", "RETRY a")
	try(lease(t, conn, "q"), "DONE a TOKEN result", "CANCEL a", "CANCEL b", "SUBMIT c q x", "CANCEL c",
		"HB", "JOIN name info WORK idle ENDS idle", "HB", "STATS")
	if _, err := conn.Do("RESUME", "q"); err == nil { // absent in the first release
		try("", "SUBMIT d w x TIMEOUT 3600000 TRIES 2", "SUBMIT e w x", "PAUSE w ID p", "LEASE w worker 1 60000 0", "STATS", "RESUME w ID r")
		try(lease(t, conn, "w"), "ABORT d TOKEN output", "RETRY d ID again", "CANCEL d")
		try(lease(t, conn, "w"), "SUBMIT f other x",
			"LEASE w worker 1 3600000 0 ID l CONFIRM 1 QUEUE other TIMEOUT 3600000 GRACE 1 DONE e TOKEN output",
			"RETRYALL w STATE failed AFTER 0 ID all", "CANCELALL other ID none", "RETAIN 86400000 0 ID keep")
	}
	if _, err := conn.Do("LIMIT", "v", "0", "0"); err == nil { // LIMIT requires cluster version 4
		try("", "LIMIT v 2 1000 ID limit", "SUBMIT g v x REPLACE first", "SUBMIT g v x REPLACE first", "SUBMIT g v x REPLACE second")
		try(lease(t, conn, "v"), "SNOOZE g TOKEN 3600000", "RESCHEDULE g 0 ID now")
		try(lease(t, conn, "v"), "FAIL g TOKEN output DELAY 3600000", "LIST NEWEST 1 RETRYING 1", "WATCH g", "UNWATCH g", "CANCEL g ID end")
	}
	f.check(t, "wire.txt")
}
