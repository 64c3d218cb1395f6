package main

// memcached sends no pushes and is never busy. So these tests follow the advice of docs/PROTOCOL.md
// for job servers with a second, minimal binding and an in-memory server.

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// jobProtocol frames lines. One that starts with "!" is a push, and "busy" is a refusal.
type jobProtocol struct{}

func (jobProtocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n = bytes.IndexByte(buf, '\n') + 1
	switch {
	case bytes.HasPrefix(buf, []byte("!")):
		return n, 0, fdengine.KindPush, nil
	case bytes.HasPrefix(buf, []byte("busy")):
		return n, 0, fdengine.KindRefusal, nil
	}
	return n, 0, fdengine.KindReply, nil
}

func (jobProtocol) Verdict([]byte, bool) fdengine.Verdict {
	return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}
}

var errBusy = errors.New("the queue is full")

// job is a NoRetry command. The server replies with a handle, which goes to register if that is set.
type job struct{ register func(handle string) }

func (job) AppendRequest(dst []byte) ([]byte, error) { return append(dst, "job\n"...), nil }

func (j job) DecodeReply(r fdengine.Reply) error {
	line := strings.TrimSpace(string(r.Frame))
	if line == "busy" {
		return errBusy
	}
	if j.register != nil {
		j.register(line)
	}
	return nil
}

// request is a command of the given lines, which together get one reply.
type request string

func (r request) AppendRequest(dst []byte) ([]byte, error) { return append(dst, r...), nil }
func (request) DecodeReply(fdengine.Reply) error           { return nil }

// jobServer returns a pool whose connections are served by serve. The first has the number 1.
func jobServer(t *testing.T, serve func(number int64, conn net.Conn)) *pool.Pool {
	var dials atomic.Int64
	conns, err := pool.New(pool.Options{Addr: "jobs:1", DialFunc: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		number := dials.Add(1)
		go func() {
			defer far.Close()
			serve(number, far)
		}()
		return near, nil
	}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = conns.Close() })
	return conns
}

// answerEach writes reply() for each request on conn.
func answerEach(conn net.Conn, reply func() string) {
	for requests := bufio.NewScanner(conn); requests.Scan(); {
		_, _ = fmt.Fprintln(conn, reply()) // after an error, Scan fails too
	}
}

func jobEngine(t *testing.T, o fdengine.Options) *fdengine.Engine {
	o.Protocol = func() fdengine.Protocol { return jobProtocol{} }
	e, err := fdengine.New(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = e.Close()
		<-e.Done()
	})
	return e
}

// submitJobs submits n jobs, waits for their outcomes, and returns the errors.
func submitJobs(t *testing.T, e *fdengine.Engine, n int) (failures []error) {
	outcomes := make(chan error, n)
	done := fdengine.CompletionFunc(func(_ fdengine.Command, err error) { outcomes <- err })
	for range n {
		require.NoError(t, e.Submit(t.Context(), job{}, done))
	}

	for range n {
		if err := <-outcomes; err != nil {
			failures = append(failures, err)
		}
	}
	return failures
}

// Only the jobs that the engine holds can fail while the server is full. The others wait in Submit.
func TestSmallLimitsHoldJobsBackFromAFullServer(t *testing.T) {
	const jobs = 50
	for limit, wantFailed := range map[int]int{0: jobs, 4: 8} {
		synctest.Test(t, func(t *testing.T) {
			var stored atomic.Int64
			fullUntil := time.Now().Add(45 * time.Second) // between one and two times MaxOutage
			conns := jobServer(t, func(_ int64, conn net.Conn) {
				answerEach(conn, func() string {
					if time.Now().Before(fullUntil) {
						return "busy"
					}
					return fmt.Sprint(stored.Add(1))
				})
			})

			e := jobEngine(t, fdengine.Options{Leaser: conns, Window: limit, Queue: limit})
			failures := submitJobs(t, e, jobs)
			require.Len(t, failures, wantFailed)
			require.ErrorIs(t, failures[0], errBusy)
			require.EqualValues(t, jobs-wantFailed, stored.Load())
		})
	}
}

func TestWindowBoundsTheJobsInDoubt(t *testing.T) {
	const jobs = 50
	for window, wantInDoubt := range map[int]int{0: jobs, 4: 4} {
		synctest.Test(t, func(t *testing.T) {
			conns := jobServer(t, func(number int64, conn net.Conn) {
				if number > 1 {
					answerEach(conn, func() string { return "handle" })
					return
				}
				_ = conn.SetReadDeadline(time.Now().Add(time.Second))
				for requests := bufio.NewScanner(conn); requests.Scan(); { // answers none
				}
			})

			failures := submitJobs(t, jobEngine(t, fdengine.Options{Leaser: conns, Window: window}), jobs)
			require.Len(t, failures, wantInDoubt)
			require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(errors.Join(failures...)))
		})
	}
}

// The server sends a heartbeat each second, and drops a client that sends nothing for five.
func TestPingsSatisfyAServerWithHeartbeats(t *testing.T) {
	for pingEvery, wantDropped := range map[time.Duration]bool{0: true, 3 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			var dropped atomic.Bool
			conns := jobServer(t, func(_ int64, conn net.Conn) {
				defer dropped.Store(true)
				for silent := 0; silent < 5; silent++ {
					_ = conn.SetReadDeadline(time.Now().Add(time.Second))
					line := "!heartbeat"
					if _, err := bufio.NewReader(conn).ReadString('\n'); err == nil {
						line = "handle"
						silent = -1
					}
					if _, err := fmt.Fprintln(conn, line); err != nil {
						return
					}
				}
			})

			ping := func() fdengine.Command { return request("ping\n") }
			e := jobEngine(t, fdengine.Options{Leaser: conns, Ping: ping, PingEvery: pingEvery})
			require.NoError(t, e.Do(t.Context(), job{}))
			time.Sleep(time.Minute)
			require.Equal(t, wantDropped, dropped.Load())
		})
	}
}

// The server wants "nop" for each heartbeat, and does not reply to that.
func TestOnPushAnswersHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const heartbeats = 3
		var answers atomic.Int64
		conns := jobServer(t, func(_ int64, conn net.Conn) {
			for requests := bufio.NewScanner(conn); requests.Scan(); {
				switch {
				case requests.Text() == "nop":
					answers.Add(1)
				case answers.Load() < heartbeats:
					_, _ = fmt.Fprint(conn, "ok\n!heartbeat\n")
				default:
					_, _ = fmt.Fprint(conn, "ok\n")
				}
			}
		})

		var e *fdengine.Engine
		ignore := fdengine.CompletionFunc(func(fdengine.Command, error) {})
		answer := func([]byte) { _ = e.TrySubmit(request("nop\nping\n"), ignore) }
		e = jobEngine(t, fdengine.Options{Leaser: conns, OnPush: answer})
		require.NoError(t, e.Do(t.Context(), job{}))

		time.Sleep(time.Second)
		require.EqualValues(t, heartbeats, answers.Load())
	})
}

// results holds the jobs whose result the server has yet to push, by handle.
type results struct {
	mu      sync.Mutex
	waiting map[string]chan<- error
}

var errResultLost = errors.New("the connection ended before the result")

// start submits a job, and returns the channel for its result.
func (r *results) start(t *testing.T, e *fdengine.Engine) <-chan error {
	result := make(chan error, 1)
	register := func(handle string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.waiting[handle] = result
	}
	require.NoError(t, e.Do(t.Context(), job{register}))
	return result
}

func (r *results) onPush(frame []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	handle := strings.TrimSpace(string(frame[1:]))
	if result, ok := r.waiting[handle]; ok {
		result <- nil
		delete(r.waiting, handle)
	}
}

func (r *results) failAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, result := range r.waiting {
		result <- errResultLost
	}
	clear(r.waiting)
}

// leaser fails the waiting results when the engine gives up their connection.
type leaser struct {
	*pool.Pool
	waiting *results
}

func (l leaser) Put(c *pool.Conn) {
	l.waiting.failAll()
	l.Pool.Put(c)
}

func (l leaser) Remove(c *pool.Conn, why error) {
	l.waiting.failAll()
	l.Pool.Remove(c, why)
}

func TestPushedResultsEndWithTheirConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// For each connection, what the server writes after each request. It then disconnects.
		scripts := map[int64][]string{1: {"a\n!a", "b"}, 2: {"b", "c\n!b", "unused"}}
		conns := jobServer(t, func(number int64, conn net.Conn) {
			requests := bufio.NewScanner(conn)
			for _, lines := range scripts[number] {
				if requests.Scan() {
					_, _ = fmt.Fprintln(conn, lines)
				}
			}
		})
		r := &results{waiting: map[string]chan<- error{}}
		e := jobEngine(t, fdengine.Options{Leaser: leaser{conns, r}, OnPush: r.onPush, IdleRelease: time.Minute})

		require.NoError(t, <-r.start(t, e), "a result right behind its handle")
		lost := r.start(t, e)
		synctest.Wait()

		reused := r.start(t, e)
		idle := r.start(t, e)
		require.ErrorIs(t, <-lost, errResultLost, "failed by Remove")
		require.NoError(t, <-reused, "the same handle on the next connection")
		require.ErrorIs(t, <-idle, errResultLost, "failed by Put")
	})
}
