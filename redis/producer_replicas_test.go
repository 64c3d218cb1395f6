package redis

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestEveryProducerWaitsForAFrozenReplica(t *testing.T) {
	topologyTest(t)
	nodes := testserver.StartNodes(t, 2)
	primary, frozen := nodes[0], nodes[2]
	c := connect(t, Options{Addr: primary.Addr()})

	for _, form := range producerForms {
		for _, inParts := range []bool{false, true} {
			t.Run(fmt.Sprint(form.name, ", in parts: ", inParts), func(t *testing.T) {
				primary.Text("FLUSHALL")
				p := form.open(t, c, ProducerOptions{Replicas: 2, Lanes: 1})
				if inParts {
					batchhook.Trace(p, &partsTracer{partJobs: 1})
				}
				require.NoError(t, p.add("a"))

				testserver.RequireHeldByReplica(t, primary, frozen, func() error { return p.add("b") })
				testserver.RequireHeldByReplica(t, primary, frozen, func() error { return firstResult(p, "c", "d", "e") })
				require.NoError(t, second(p.Shutdown(bg)))
				require.Equal(t, []string{"a", "b", "c", "d", "e"}, form.stored(t, frozen))
			})
		}
	}
}

// firstResult adds the jobs asynchronously, and returns the first result that arrives.
func firstResult(p testProducer, jobs ...string) error {
	results := make(chan error, len(jobs))
	for _, job := range jobs {
		if err := p.async(job, func(err error) { results <- err }); err != nil {
			return err
		}
	}
	return <-results
}

// onFakeClock runs test in a synctest bubble. Its options lead to s through hook.
func onFakeClock(t *testing.T, s *testserver.Redis, hook interpose.Hook, test func(t *testing.T, o Options)) {
	s.Text("FLUSHALL")
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		l, err := network.Listen("server:1")
		require.NoError(t, err)
		interpose.Serve(t, l, s.Addr(), hook)
		test(t, Options{Addr: "server:1", DialFunc: network.Dial})
	})
}

// openOnFakeClock returns a client that is closed before its bubble ends.
func openOnFakeClock(t *testing.T, o Options) *Client {
	c, err := New(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = c.Close()
		<-c.Done()
	})
	return c
}

// laggingReplica answers WAIT as servers since 7.2 do: a frozen replica still confirms a connection
// that has not written since.
type laggingReplica struct {
	frozen atomic.Bool
	behind sync.Map // the connections that have written while frozen
}

func (l *laggingReplica) answer(r interpose.Request) string {
	if strings.HasPrefix(r.Words[0], "EVAL") && l.frozen.Load() {
		l.behind.Store(r.Conn, true)
	}
	if r.Words[0] != "WAIT" {
		return r.Run()
	}
	if _, behind := l.behind.Load(r.Conn); behind && l.frozen.Load() {
		time.Sleep(100 * time.Millisecond)
		return ":0\r\n"
	}
	return ":1\r\n"
}

// beforeWait cuts a write before its WAIT.
func beforeWait(write []byte) int { return bytes.Index(write, []byte("*3\r\n$4\r\nWAIT\r\n")) }

func TestAWaitConfirmsNoBatchOfAnotherConnection(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	for _, form := range producerForms {
		var replica laggingReplica
		onFakeClock(t, s, replica.answer, func(t *testing.T, o Options) {
			cutter := memnet.WriteCutter{Keep: beforeWait}
			o.DialFunc = cutter.Wrap(o.DialFunc)
			p := form.open(t, openOnFakeClock(t, o), ProducerOptions{Replicas: 1, Lanes: 1, Timeout: time.Second})
			require.NoError(t, p.add("a"))

			replica.frozen.Store(true)
			cutter.Arm()
			require.ErrorIs(t, p.add("b"), ErrUnconfirmed, form.name)
			require.False(t, cutter.Armed())
			require.Equal(t, []string{"a", "b"}, form.stored(t, s))
		})
	}
}

// The server has the job in each case, but only the reply that the options ask for confirms it.
func TestOnlyAFullAcknowledgmentConfirms(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	const refused = "-UNBLOCKED force unblock from blocking operation\r\n"
	fsynced := func(local, replicas int) string { return fmt.Sprintf("*2\r\n:%d\r\n:%d\r\n", local, replicas) }

	for _, row := range []struct {
		options ProducerOptions
		request string // without its timeout
		full    string
		short   []string
	}{
		{ProducerOptions{Replicas: 1}, "WAIT 1", ":1\r\n", []string{":0\r\n", refused, "-UNCERTAIN lost\r\n", "-UNAVAILABLE not sent\r\n", "+OK\r\n"}},
		{ProducerOptions{Replicas: 3}, "WAIT 3", ":3\r\n", []string{":2\r\n"}},
		{ProducerOptions{LocalFsync: true}, "WAITAOF 1 0", fsynced(1, 0), []string{fsynced(0, 1), refused}},
		{ProducerOptions{Replicas: 2, ReplicaFsync: true}, "WAITAOF 0 2", fsynced(0, 2), []string{fsynced(1, 1)}},
		{ProducerOptions{Replicas: 1, ReplicaFsync: true, LocalFsync: true}, "WAITAOF 1 1", fsynced(1, 1), []string{fsynced(1, 0), fsynced(0, 1)}},
	} {
		for _, short := range row.short {
			var reply atomic.Pointer[string]
			reply.Store(&row.full)
			hook := func(r interpose.Request) string {
				if !strings.HasPrefix(r.Words[0], "WAIT") {
					return r.Run()
				}
				assert.Equal(t, row.request, withoutTimeout(r))
				time.Sleep(130 * time.Millisecond)
				return *reply.Load()
			}

			onFakeClock(t, s, hook, func(t *testing.T, o Options) {
				row.options.Lanes, row.options.Timeout = 1, time.Second
				p := streamForm.open(t, openOnFakeClock(t, o), row.options)
				require.NoError(t, p.add("a"))

				reply.Store(&short)
				err := p.add("b")
				require.ErrorIs(t, err, ErrUnconfirmed, "%+v: %q", row.options, short)
				requireFate(t, fdengine.Answered, err)
				require.Equal(t, []string{"a", "b"}, streamForm.stored(t, s))
			})
		}
	}
}

// withoutTimeout returns the words of a WAIT or WAITAOF, except the last.
func withoutTimeout(r interpose.Request) string { return strings.Join(r.Words[:len(r.Words)-1], " ") }

func TestARedirectedBatchNeedsTheSameConfirmation(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	for _, redirect := range []string{"MOVED", "ASK"} {
		var waits atomic.Int32 // at the second master
		hook := func(master string, r interpose.Request) string {
			switch {
			case strings.HasPrefix(r.Words[0], "WAIT"):
				assert.Equal(t, "WAITAOF 1 2", withoutTimeout(r))
				if master == secondMaster {
					waits.Add(1)
				}
				return "*2\r\n:1\r\n:2\r\n"
			case master == firstMaster && carries(r, "a"):
				return fmt.Sprintf("-%s %d %s\r\n", redirect, slotOfKey("jobs"), secondMaster)
			}
			return r.Run()
		}

		onFakeCluster(t, s, hook, func(t *testing.T, o Options) {
			p := streamForm.open(t, openFakeCluster(t, o), ProducerOptions{Replicas: 2, ReplicaFsync: true, LocalFsync: true})
			require.NoError(t, p.add("a"))
			require.Positive(t, waits.Load(), redirect)
			require.Equal(t, []string{"a"}, streamForm.stored(t, s))
		})
	}
}

// A caller that stops waiting for the confirmation learns only what is true of its own call.
func TestAFailedScriptIsNeverUnconfirmed(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	var ran atomic.Bool
	hook := func(r interpose.Request) string {
		if r.Words[0] != "WAIT" {
			ran.Store(ran.Load() || carries(r, "fails"))
			return r.Run()
		}
		time.Sleep(130 * time.Millisecond)
		if ran.Load() {
			return ":0\r\n"
		}
		return ":1\r\n"
	}

	onFakeClock(t, s, hook, func(t *testing.T, o Options) {
		script := NewScript("if ARGV[1]:find('fails') then error('no') end return redis.call('RPUSH', KEYS[1], ARGV[1])")
		p, err := NewScriptProducer(openOnFakeClock(t, o), script, ProducerOptions{Key: "jobs", Replicas: 1, Lanes: 1})
		require.NoError(t, err)
		defer func() { _ = p.Close(); <-p.Done() }()
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()

		errs := make([]error, 3)
		var calls sync.WaitGroup
		for i, job := range []string{"a", "fails", "b"} {
			calls.Go(func() { _, errs[i] = p.Run(ctx, []string{"jobs"}, job+jobPadding) })
			time.Sleep(time.Millisecond) // the lane is still being opened, so the calls share a batch
		}
		calls.Wait()

		require.Equal(t, []string{"a", "b"}, evalForm.stored(t, s))
		require.ErrorIs(t, errs[0], ErrUnconfirmed)
		require.Error(t, errs[1])
		require.NotErrorIs(t, errs[1], ErrUnconfirmed)
	})
}

// carries reports whether r appends the given job of a testProducer.
func carries(r interpose.Request, job string) bool {
	return slices.ContainsFunc(r.Words, func(word string) bool { return strings.Contains(word, job+jobPadding) })
}

func TestStopOnFailureByKindOfFailure(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	const oom = "-OOM command not allowed when used memory > 'maxmemory'.\r\n"

	for name, row := range map[string]struct {
		replies []string // to the sends of the job, of which the last repeats; "" runs it and loses the reply
		wait    string
		goesOn  bool
	}{
		"unconfirmed":            {wait: ":0\r\n"},
		"WAIT denied":            {wait: "-NOPERM this user has no permissions to run the 'wait' command\r\n"},
		"in doubt":               {replies: []string{""}},
		"lasting refusal":        {replies: []string{"-LOADING soon\r\n"}},
		"UNAVAILABLE":            {replies: []string{"-UNAVAILABLE not sent\r\n"}},
		"UNCERTAIN":              {replies: []string{"-UNCERTAIN lost\r\n"}},
		"final refusal":          {replies: []string{oom}, goesOn: true},
		"final refusal in doubt": {replies: []string{"", oom}},
	} {
		t.Run(name, func(t *testing.T) {
			var failing atomic.Bool
			var sends atomic.Int32
			hook := func(r interpose.Request) string {
				switch {
				case r.Words[0] == "WAIT" && failing.Load() && row.wait != "":
					time.Sleep(130 * time.Millisecond)
					return row.wait
				case r.Words[0] == "WAIT":
					return ":1\r\n"
				case row.replies != nil && carries(r, "b"):
					return replyInTurn(r, row.replies, &sends)
				}
				return r.Run()
			}

			onFakeClock(t, s, hook, func(t *testing.T, o Options) {
				p := scriptForm.open(t, openOnFakeClock(t, o), ProducerOptions{Replicas: 1, StopOnFailure: true, Timeout: time.Second})
				require.NoError(t, p.add("a"))
				failing.Store(true)
				require.Error(t, p.add("b"))
				failing.Store(false)

				err := p.add("c")
				require.Equal(t, row.goesOn, slices.Contains(scriptForm.stored(t, s), "c"))
				if row.goesOn {
					require.NoError(t, err)
					return
				}
				require.ErrorIs(t, err, fdengine.ErrClosed)
				requireFate(t, fdengine.NotSent, err)
			})
		})
	}
}

// replyInTurn returns the next of the replies, of which the last repeats. For "" it runs the request.
func replyInTurn(r interpose.Request, replies []string, sends *atomic.Int32) string {
	reply := replies[min(int(sends.Add(1)), len(replies))-1]
	if reply == "" {
		r.Run()
	}
	return reply
}
