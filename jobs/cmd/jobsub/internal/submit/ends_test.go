package submit_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// lost returns the error of a job whose connection was reset. n is both the source port and the
// number of sends, so each n gives a different message.
func lost(n int) error {
	return &fdengine.CallError{Fate: carry.MaybeExecuted, Sends: n, Class: fdengine.ErrBudget, Cause: &net.OpError{
		Op: "read", Net: "tcp", Source: &net.TCPAddr{Port: n}, Err: os.NewSyscallError("read", syscall.ECONNRESET),
	}}
}

func TestEachReasonIsKeptOnceWithItsCount(t *testing.T) {
	f := &fake{answer: func(c call) error {
		switch {
		case c.line <= 500:
			return lost(int(c.line))
		case c.line <= 800:
			return refused
		case c.line <= 900:
			return notSent
		}
		return nil
	}}
	r, err := submit.New(submit.Options{})
	require.NoError(t, err)
	_, err = r.Run(context.Background(), strings.NewReader(numbered(1000)), f)
	require.NoError(t, err)
	require.Equal(t, []submit.Reason{
		{Fate: "maybe executed", Text: "retry budget spent: read: connection reset by peer", Jobs: 500},
		{Fate: "answered", Text: "OOM command not allowed", Jobs: 300},
		{Fate: "not sent", Text: "no usable connection", Jobs: 100},
	}, r.Reasons())
}

func TestReasonsAreBoundedInNumberAndLength(t *testing.T) {
	f := &fake{answer: func(c call) error {
		return serverError(fmt.Sprintf("ERR of line %d\n%s", c.line, strings.Repeat("é", 1000)))
	}}
	r, err := submit.New(submit.Options{})
	require.NoError(t, err)
	_, err = r.Run(context.Background(), strings.NewReader(numbered(1000)), f)
	require.NoError(t, err)
	all := r.Reasons()
	require.Len(t, all, 17)
	require.Equal(t, submit.Reason{Fate: "answered", Text: "other reasons", Jobs: 984}, all[0])
	sum := int64(0)
	for _, reason := range all {
		sum += reason.Jobs
		require.LessOrEqual(t, len(reason.Text), 243)
		require.NotContains(t, reason.Text, "\n")
	}
	require.EqualValues(t, 1000, sum)
}

func TestAccountReportsFirstUnfinishedLine(t *testing.T) {
	for name, tc := range map[string]struct {
		in    string
		fails []int64
		o     submit.Options
		want  int64
	}{
		"all taken":            {numbered(9), nil, submit.Options{}, 0},
		"some not":             {numbered(9), []int64{7, 3, 5}, submit.Options{}, 3},
		"a corrupt one":        {"{}\n{\"payload\":1}\n", nil, submit.Options{Format: submit.FormatNDJSON}, 0},
		"a corrupt one, at it": {"{\"payload\":1}\n{}\n{\"payload\":1}\n", nil, submit.Options{Format: submit.FormatNDJSON, Strict: true}, 2},
	} {
		f := &fake{async: true, answer: func(c call) error {
			for _, n := range tc.fails {
				if c.line == n {
					return maybe
				}
			}
			return nil
		}}
		a, _ := run(t, tc.in, f, tc.o)
		require.Equal(t, tc.want, a.Open, name)
	}
}

// impatient is a fake whose Shutdown, like that of the engine, returns the error of its context.
type impatient struct{ *fake }

func (f impatient) Shutdown(ctx context.Context) error {
	return errors.Join(f.fake.Shutdown(ctx), ctx.Err())
}

func TestDrainTimeoutReportsUnansweredJobCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{answer: func(c call) error {
			if c.line > 2 {
				return errOpen
			}
			return nil
		}}
		ctx, cancel := context.WithCancel(context.Background())
		over := time.AfterFunc(time.Second, cancel)
		defer over.Stop()
		in, out := net.Pipe()
		go func() { _, _ = fmt.Fprint(out, numbered(5)) }() // the input then stays open and idle
		defer out.Close()
		r, err := submit.New(submit.Options{Drain: 3 * time.Second})
		require.NoError(t, err)
		a, err := r.Run(ctx, in, impatient{f})
		require.ErrorIs(t, err, submit.ErrInterrupted)
		require.ErrorIs(t, err, submit.ErrUnanswered)
		require.ErrorContains(t, err, "no reply before the run was stopped: 3 jobs, 3s after the interruption")
		require.NotContains(t, err.Error(), "context canceled")
		require.Equal(t, []int64{5, 2, 3}, []int64{a.Accepted, a.Answered, a.Maybe})
	})
}

func TestEveryOptionIsDefaultedValidatedOrExempt(t *testing.T) {
	// These options need no default or validation: any value is valid, and the zero value turns the
	// option off.
	free := map[string]bool{
		"IDPrefix": true, "Strict": true, "ResendMaybe": true, "SkipMaybe": true, "Ledger": true, "Journal": true, "FindsAll": true,
		"SkipCorrupt": true, "CompareIDs": true, "DryRun": true, "Outage": true, "Variants": true, "OnlyLines": true,
	}
	src, err := os.ReadFile("options.go")
	require.NoError(t, err)
	_, code, found := strings.Cut(string(src), "func (o Options) withDefaults()")
	require.True(t, found)
	fields := reflect.TypeFor[submit.Options]()
	for i := range fields.NumField() {
		name := fields.Field(i).Name
		handled := regexp.MustCompile(`\bo\.` + name + `\b`).MatchString(code)
		require.NotEqual(t, free[name], handled, "%s: neither filled nor checked, or both that and free", name)
		delete(free, name)
	}
	require.Empty(t, free, "of another name")
}
