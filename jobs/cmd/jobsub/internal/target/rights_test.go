package target_test

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// A script that is denied a command midway may already have stored the job's ID. If it were resent,
// the job would count as known and be lost.
func TestScriptIsResentWithoutKeysOnlyIfNeverStarted(t *testing.T) {
	for line, sends := range map[string]int32{
		"NOPERM ACL failure in script: User w has no permissions to run the 'srem' command": 1,
		"NOPERM User w has no permissions to access the 'jobs' key":                         2,
	} {
		var evals atomic.Int32
		s, addr, err := scripted.ListenTCP(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			if req.Verb() != "EVAL" {
				return scripted.Reply("*0\r\n")
			}
			evals.Add(1)
			return scripted.Refuse(line)
		}})
		require.NoError(t, err)
		a := submitted(t, open(t, "redis://w:x@"+addr, target.Options{Plain: true}), "{\"id\":1,\"payload\":1}\n")
		require.EqualValues(t, 1, a.Failed)
		require.Equal(t, sends, evals.Load(), line)
		require.NoError(t, s.Close())
	}
}

// Jobs whose first send lost its reply stay in doubt, however they are resent and refused afterwards.
func TestDoubtOutlivesAResendInAnotherForm(t *testing.T) {
	const oom = "OOM command not allowed"
	for name, answer := range map[string]func(send int32, batch bool) scripted.Action{
		"without keys": func(send int32, _ bool) scripted.Action {
			switch send {
			case 1:
				return scripted.DropAfter()
			case 2:
				return scripted.Refuse("NOPERM User w has no permissions to access the 'jobs' key")
			}
			return scripted.Refuse(oom)
		},
		"one by one": func(_ int32, batch bool) scripted.Action {
			if batch {
				return scripted.DropAfter()
			}
			return scripted.Refuse(oom)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var sends atomic.Int32
			s, addr, err := scripted.ListenTCP(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if req.Verb() != "EVAL" {
					return scripted.Reply("*0\r\n")
				}
				return answer(sends.Add(1), strings.Count(strings.Join(req.Args[2:], " "), "job-") > 1)
			}})
			require.NoError(t, err)
			defer s.Close()

			to := open(t, "redis://w:x@"+addr+"?min_retry_backoff=1ms&max_retry_backoff=1ms", target.Options{Plain: true})
			a := submitted(t, to, idJobs(2))
			require.EqualValues(t, 2, a.Maybe, a)
		})
	}
}

func TestRetriesLimitTheCopiesInATube(t *testing.T) {
	t.Parallel()
	b := testserver.StartBeanstalkd(t)
	link := relay.Start(t, b.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte("INSERTED")) {
				l.Cut()
				return nil
			}
			return data
		})
	}})

	a := submitted(t, open(t, "beanstalk://"+link.Addr()+"/in", target.Options{Retries: 1}), numbered(1))
	require.EqualValues(t, 1, a.Maybe, a)
	require.Equal(t, []int{2}, slices.Collect(maps.Values(tubeJobs(t, b, "in"))))
}
