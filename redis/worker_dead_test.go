package redis

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestWorkerDeadStreamSharesTheSlot(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	c, err := Open(bg, Options{Addr: s.Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	w := workerOf(c, rejectJob)
	for stream, dead := range map[string]string{"jobs": "{jobs}:dead", "a:{b}:c": "a:{b}:c:dead", "a{b": "{a{b}:dead"} {
		s.Text("XADD", stream, "*", "n", "1")
		w.Options.Stream, w.DeadStream = stream, ""
		runWorker(t, w)
		awaitEntries(t, s, dead, 1)
	}
	for stream, dead := range map[string]string{"jobs": "jobs:dead", "a{}b": ""} {
		w.Options.Stream, w.DeadStream = stream, dead
		require.ErrorContains(t, w.Run(bg), "DeadStream")
	}
}

func TestWorkerWritesNoLetterForATakenJob(t *testing.T) {
	s, c := withJobs(t, 2)
	runWorker(t, workerOf(c, func(_ context.Context, j *Job) error {
		if j.Fields["n"] == "1" {
			return nil
		}
		s.Text("XCLAIM", "jobs", "workers", "rival", "0", j.ID)
		return ErrDoNotRetry
	}))
	awaitEntries(t, s, "jobs", 1)
	require.Empty(t, deadLetters(t, s))
	require.Contains(t, fmt.Sprint(pendingJobs(t, s)), "rival")
}

func TestWorkerKeepsATrimmedJobAsALetter(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0)
	for _, outcome := range []error{errJobFailed, ErrDoNotRetry, ErrStopped} {
		t.Run(outcome.Error(), func(t *testing.T) {
			s, c := withJobs(t, 1)
			w := workerOf(c, func(ctx context.Context, _ *Job) error {
				s.Text("XTRIM", "jobs", "MAXLEN", "0")
				if outcome == ErrStopped {
					<-ctx.Done()
				}
				return outcome
			})
			if outcome == ErrStopped {
				w.StopTimeout = 1
			}
			stop := runWorker(t, w)
			awaitEntries(t, s, "jobs", 0)
			stop()
			require.Len(t, deadLetters(t, s), 1)
			require.Contains(t, deadLetters(t, s)[0], " n 0]")
		})
	}
}

func TestWorkerLostReplyDoublesNoLetter(t *testing.T) {
	skipOnCluster(t, "it uses a relay")
	s, _ := withJobs(t, 1)
	var cut atomic.Bool
	link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte("$4\r\ndone")) && cut.CompareAndSwap(false, true) {
				l.Cut()
				return nil
			}
			return data
		})
	}})
	c := connect(t, Options{Addr: link.Addr()})
	runWorker(t, workerOf(c, rejectJob))
	awaitWorker(t, func() bool { return c.Stats().Consumers.Deleted == 1 })
	require.True(t, cut.Load())
	require.Len(t, deadLetters(t, s), 1)
}

func TestWorkerRepeatsASmallLetterThroughManyCuts(t *testing.T) {
	skipOnCluster(t, "it uses a relay")
	s, _ := withJobs(t, 1)
	var letters atomic.Int32
	link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte("dead.error")) && letters.Add(1) <= 2*maxLetterCuts {
				l.Cut()
				return nil
			}
			return data
		})
	}})
	runWorker(t, workerOf(connect(t, Options{Addr: link.Addr()}), rejectJob))
	awaitEntries(t, s, deadJobs, 1)
}

// A dead letter that does not fit stays pending, and neither keeps its slot nor ends Run.
func TestWorkerGoesOnWithoutRoomForALetter(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fields, size, maxRequest int
		setting, value           string
	}{
		"many fields":  {fields: 5000},
		"MaxRequest":   {fields: 1, size: 1 << 17, maxRequest: 1 << 16},
		"bulk limit":   {fields: 1, size: 2 << 20, setting: "proto-max-bulk-len", value: "1mb"},
		"query buffer": {fields: 1, size: 16 << 20, setting: "client-query-buffer-limit", value: "1mb"},
		"full server":  {fields: 1, setting: "maxmemory", value: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			s, admin := withJobs(t, 0)
			add := []string{"XADD", "jobs", "1-0"}
			for i := range test.fields {
				add = append(add, fmt.Sprint(i), strings.Repeat("x", test.size))
			}
			s.Text(add...)
			addJobs(t, admin, 0, 3)
			var log lockedBuffer
			o := logTo(&log)
			o.Addr, o.Engine.MaxRequest = s.Addr(), test.maxRequest
			runWorker(t, workerOf(connect(t, o), func(_ context.Context, j *Job) error {
				if j.ID != "1-0" {
					return nil
				}
				if test.setting != "" {
					s.Text("CONFIG", "SET", test.setting, test.value)
				}
				return ErrDoNotRetry
			}))
			awaitEntries(t, s, "jobs", 1)
			awaitWorker(t, func() bool { return strings.Contains(log.text(), errNoRoom.Error()) })
			require.Contains(t, fmt.Sprint(pendingJobs(t, s)), "[1-0 ")
			require.Empty(t, deadLetters(t, s))
		})
	}
}

// A failover can look like a trim, so the id of a trimmed job may be another job's by now.
func TestLetterOfATrimmedJobSparesItsID(t *testing.T) {
	s, c := withJobs(t, 1)
	testserver.NeedVersion(t, 7, 0)
	w := workerOf(c, finishJob).withDefaults()
	consumer := consume(t, c, w.Options.Name, nil)
	job := reserveJob(t, consumer)
	trimJobs(s)
	require.NoError(t, job.Touch(bg))

	s.Int("DEL", "jobs")
	s.Text("XADD", "jobs", job.ID, "n", "another")
	dead := &workerJob{queue: &workerQueue{options: w, consumer: consumer}, job: job}
	require.NoError(t, dead.DeadLetter(bg, "failed"))
	require.Len(t, deadLetters(t, s), 1)
	require.Equal(t, 1, s.Int("XLEN", "jobs"))
}
