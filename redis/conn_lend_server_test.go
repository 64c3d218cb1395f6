package redis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// awaitBlocked waits until the server has exactly n blocked clients.
func awaitBlocked(t *testing.T, s *testserver.Redis, n int) {
	t.Helper()
	w := s.Witness()
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		require.Less(t, time.Since(began), time.Minute, "waiting for %d blocked clients", n)
		info, err := w.Do("INFO", "clients")
		require.NoError(t, err)
		if strings.Contains(info.(string), fmt.Sprintf("blocked_clients:%d\r\n", n)) {
			return
		}
	}
}

func TestCommandsThatBlockRunOnLentConnections(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, version := range []int{2, 3} {
		s.Text("FLUSHALL")
		c := connect(t, Options{Addr: s.Addr(), Protocol: version})
		s.Text("RPUSH", "l", "a", "b", "c", "d", "e")
		s.Text("ZADD", "z", "1", "m", "2", "n", "3", "o")
		s.Text("XADD", "x", "1-1", "f", "v")
		s.Text("XGROUP", "CREATE", "x", "g", "0")
		for _, line := range []string{
			"BLPOP l 0", "brpop l 0", "BRPOPLPUSH l {l}m 0", "BLMOVE l {l}m LEFT LEFT 0", "BLMPOP 0 1 l LEFT", "BZPOPMIN z 0", "BZPOPMAX z 0",
			"BZMPOP 0 1 z MIN", "XREAD BLOCK 0 STREAMS x 0", "xreadgroup group g c block 0 streams x >", "WAIT 0 0", "GET nothing",
		} {
			if cmd := split(line); s.Has(cmd.Name()) {
				require.NoError(t, c.Blocking(context.Background(), cmd), line)
			}
		}
		for _, line := range []string{"BLPOP empty 0.01", "XREAD BLOCK 10 STREAMS x $", "BZPOPMIN empty 0.01"} {
			cmd := split(line)
			require.NoError(t, c.Blocking(context.Background(), cmd))
			_, err := cmd.Slice()
			require.ErrorIs(t, err, Nil, "the server's own timeout is a null")
		}
		require.Equal(t, "ERR", codeOf(c.Blocking(context.Background(), split("BLPOP l never"))))
		for range 50 {
			require.NoError(t, c.Blocking(context.Background(), split("WAIT 0 0")))
		}
		require.EqualValues(t, 1, c.Stats().Lent.Dials, "one connection for all, one after the other")
		require.Zero(t, c.Stats().Pool.Dials, "nothing went the shared way")
	}
}

// A blocking pop must not use the shared connection, where it would delay all other commands.
func TestBlockedPopDoesNotDelayOtherCalls(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	popped := make(chan error, 1)
	pop := split("BLPOP jobs 20")
	go func() { popped <- c.Blocking(context.Background(), pop) }()
	awaitBlocked(t, s, 1)
	var wg sync.WaitGroup
	for g := range 16 {
		wg.Go(func() {
			for i := range 50 {
				if err := c.Do(context.Background(), Set(fmt.Sprintf("k%d", g), fmt.Sprint(i))); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	require.Empty(t, popped, "all were served while it waited")
	do(t, c, RPush("jobs", "result of the worker that pops"))
	require.NoError(t, <-popped)
	got, err := pop.Strings()
	require.NoError(t, err)
	require.Equal(t, []string{"jobs", "result of the worker that pops"}, got)
}

// A canceled pop must also be canceled on the server, or it would consume the next job and lose it.
func TestACancelledPopLosesNoJob(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	const lanes, rounds = 25, 8
	// With the default CancelWait, a process that is stalled for half a second would close
	// connections.
	c := connect(t, Options{Addr: s.Addr(), CancelWait: 30 * time.Second})
	do(t, c, Echo("connected"))
	var first, late atomic.Int64
	var wg sync.WaitGroup
	for range lanes { // open all connections now, so that no deadline below cancels a dial
		wg.Go(func() { require.NoError(t, c.Blocking(bg, split("BLPOP warm 0"))) })
	}
	awaitBlocked(t, s, lanes)
	for range lanes {
		do(t, c, RPush("warm", "x"))
	}
	wg.Wait()
	for lane := range lanes {
		w := s.Witness()
		wg.Go(func() {
			for round := range rounds {
				queue, job := fmt.Sprintf("q%d", lane), fmt.Sprintf("job%d-%d", lane, round)
				pushed := make(chan error, 1)
				time.AfterFunc(90*time.Millisecond+rand.N(20*time.Millisecond), func() {
					_, err := w.Do("RPUSH", queue, job)
					pushed <- err
				})
				ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
				pop := split("BLPOP " + queue + " 0")
				err := c.Blocking(ctx, pop)
				ended := ctx.Err() != nil
				cancel()
				if err := <-pushed; err != nil {
					t.Error(err)
					return
				}
				if err == nil {
					first.Add(1)
					if ended {
						late.Add(1)
					}
				} else {
					if !strings.Contains(err.Error(), context.DeadlineExceeded.Error()) || fdengine.FateOf(err) == carry.MaybeExecuted {
						t.Errorf("%s: %v", job, err)
					}
					pop = split("BLPOP " + queue + " 1")
					if err := c.Blocking(context.Background(), pop); err != nil {
						t.Error(err)
					}
				}
				if got, err := pop.Strings(); err != nil || len(got) != 2 || got[1] != job {
					t.Errorf("%s: got %q, %v", job, got, err)
				}
			}
		})
	}
	wg.Wait()
	t.Logf("of %d jobs %d went to the first caller, %d of them after its ctx had ended", lanes*rounds, first.Load(), late.Load())
	require.EqualValues(t, lanes, c.Stats().Lent.Dials, "no connection was given up")
}

func TestCanceledPopCutsConnectionWithoutUnblock(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "worker", "on", ">pw", "~*", "&*", "+@all", denyClient("unblock"))
	for name, o := range map[string]Options{
		"no right":   {Username: "worker", Password: "pw"},
		"not wanted": {CancelWait: -1},
	} {
		t.Run(name, func(t *testing.T) {
			o.Addr = s.Addr()
			c := connect(t, o)
			ctx, cancel := context.WithCancel(context.Background())
			out := make(chan error, 1)
			go func() { out <- c.Blocking(ctx, split("BLPOP q 0")) }()
			awaitBlocked(t, s, 1)
			cancel()
			err := <-out
			require.ErrorIs(t, err, context.Canceled)
			requireMaybe(t, err)
			awaitBlocked(t, s, 0)
			s.Text("RPUSH", "q", name)
			pop := split("BLPOP q 1")
			require.NoError(t, c.Blocking(context.Background(), pop))
			got, err := pop.Strings()
			require.NoError(t, err)
			require.Equal(t, []string{"q", name}, got)
			require.EqualValues(t, 2, c.Stats().Lent.Dials)
		})
	}
}

// A timeout must unblock the command on the server, not only return to the caller.
func TestCommandTimeoutUnblocksOnServer(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr(), CancelWait: 30 * time.Second})
	var err error
	testserver.Escalate(t, func(timeout time.Duration) bool {
		err = c.Blocking(context.Background(), split("BLPOP q 0").WithTimeout(timeout))
		return fdengine.FateOf(err) != carry.NotSent
	})
	require.ErrorIs(t, err, fdengine.ErrTimeout)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, carry.Answered, fdengine.FateOf(err))
	awaitBlocked(t, s, 0)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	err = c.Blocking(ctx, split("BLPOP q 0").WithTimeout(time.Minute))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NotErrorIs(t, err, fdengine.ErrTimeout, "it was the caller's ctx")
}

func TestLentConnectionStateIsIsolated(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, oneDatabase)
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	l, err := c.Lend(context.Background())
	require.NoError(t, err)
	require.NoError(t, l.Do(context.Background(), split("SELECT 5")))
	require.NoError(t, l.Do(context.Background(), Set("k", "five")))
	a, b := Get("k"), Incr("n")
	require.NoError(t, l.Do(context.Background(), NewTx(a, b)))
	require.ErrorIs(t, l.Do(context.Background(), split("SUBSCRIBE c")), ErrNotShared)
	require.ErrorIs(t, l.Do(context.Background(), split("MULTI")), ErrNotShared)
	l.Close()
	l.Close()
	require.ErrorIs(t, l.Do(context.Background(), Get("k")), fdengine.ErrClosed)
	require.Empty(t, s.Text("GET", "k"))
	l, err = c.Lend(context.Background())
	require.NoError(t, err)
	get := Get("k")
	require.NoError(t, l.Do(context.Background(), get))
	_, err = get.Text()
	require.ErrorIs(t, err, Nil, "the next borrower is in database 0")
	l.Close()
	l, err = c.Lend(context.Background())
	require.NoError(t, err)
	l.Close()
	require.EqualValues(t, 2, c.Stats().Lent.Dials, "a clean one is lent again")
}

func TestLostLentConnectionIsNotSilentlyReplaced(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	l, err := c.Lend(context.Background())
	require.NoError(t, err)
	id := NewCmd("CLIENT", "ID")
	require.NoError(t, l.Do(context.Background(), id))
	n, err := id.Text()
	require.NoError(t, err)
	s.Text("CLIENT", "KILL", "ID", n)
	for range 3 {
		err = l.Do(context.Background(), Set("k", "v"))
		require.ErrorIs(t, err, ErrSessionLost)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
	}
	l.Close()
	require.NoError(t, c.Blocking(context.Background(), split("WAIT 0 0")), "the next borrower gets a new one")
	require.Empty(t, s.Text("GET", "k"))
}

func TestCallersQueueAtLentConnectionLimit(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, "Lend waits with the first command, since that says which master")
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr(), Lent: 2, Blocking: 1})
	a, err := c.Lend(context.Background())
	require.NoError(t, err)
	b, err := c.Lend(context.Background())
	require.NoError(t, err)
	testserver.Escalate(t, func(timeout time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		_, err = c.Lend(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		return strings.Contains(err.Error(), "are in use")
	})
	require.ErrorContains(t, err, "Options.Lent")
	waited := make(chan error, 1)
	go func() {
		l, err := c.Lend(context.Background())
		if err == nil {
			l.Close()
		}
		waited <- err
	}()
	a.Close()
	require.NoError(t, <-waited)
	b.Close()

	pop := split("BLPOP q 0")
	go func() { waited <- c.Blocking(context.Background(), pop) }()
	awaitBlocked(t, s, 1)
	testserver.Escalate(t, func(timeout time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		err = c.Blocking(ctx, split("WAIT 0 0"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		return strings.Contains(err.Error(), "are in use")
	})
	require.ErrorContains(t, err, "Options.Blocking")
	do(t, c, RPush("q", "job"))
	require.NoError(t, <-waited)
	_, err = New(Options{Addr: s.Addr(), Lent: -1})
	require.ErrorContains(t, err, "Lent")
}

func TestCloseFailsBlockingCallsAndShutdownWaits(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	out := make(chan error, 1)
	go func() { out <- c.Blocking(context.Background(), split("BLPOP q 0")) }()
	awaitBlocked(t, s, 1)
	require.NoError(t, c.Close())
	err := <-out
	require.ErrorIs(t, err, fdengine.ErrClosed)
	requireMaybe(t, err)
	<-c.Done()
	require.ErrorIs(t, c.Blocking(context.Background(), split("WAIT 0 0")), fdengine.ErrClosed)
	_, err = c.Lend(context.Background())
	require.ErrorIs(t, err, fdengine.ErrClosed)

	// Unlike Close, Shutdown waits for a blocking command to finish.
	awaitBlocked(t, s, 0)
	c = connect(t, Options{Addr: s.Addr()})
	do(t, c, Echo("x"))
	pop := split("BLPOP q 0")
	go func() { out <- c.Blocking(context.Background(), pop) }()
	awaitBlocked(t, s, 1)
	type result struct {
		r   fdengine.Report
		err error
	}
	down := make(chan result, 1)
	go func() {
		r, err := c.Shutdown(context.Background())
		down <- result{r, err}
	}()
	<-c.leases.Open.Done()
	s.Text("RPUSH", "q", "job")
	require.NoError(t, <-out)
	require.Equal(t, result{r: fdengine.Report{Answered: 1}}, <-down)
	<-c.Done()
}

func TestDedicatedConnectionsUseClientOptions(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, oneDatabase)
	s := start(t, testserver.RedisOptions{TLS: true, Unix: true, Password: "secret"})
	ctx := context.Background()
	for name, o := range map[string]Options{
		"TLS":  {Addr: s.TLSAddr(), TLS: s.TLSConfig()},
		"unix": {Network: "unix", Addr: s.UnixSocket()},
	} {
		o.Password = "secret"
		o.DB = 3
		o.ClientName = "fd-" + name
		c := connect(t, o)
		do(t, c, RPush("l", name))
		pop := split("BLPOP l 1")
		require.NoError(t, c.Blocking(ctx, pop))
		got, err := pop.Strings()
		require.NoError(t, err)
		require.Equal(t, []string{"l", name}, got)
		require.NoError(t, c.Watch(ctx, func(tx *Conn) error { return tx.Do(ctx, NewTx(Incr("n"))) }, "n"))
		sub, err := c.Subscribe(ctx, "c")
		require.NoError(t, err)
		do(t, c, Publish("c", name))
		require.Equal(t, name, string(next(t, sub).Payload))
		require.NoError(t, sub.Subscribe(ctx, "d"), "which ends a Read, and the connection goes on")
		do(t, c, Publish("d", "more"))
		require.Equal(t, "more", string(next(t, sub).Payload))
		require.Equal(t, 2, strings.Count(s.Text("CLIENT", "LIST"), " name="+o.ClientName+" "), "the shared one, and one for all else")
		require.NoError(t, c.Close())
		<-c.Done()
	}
}

// Workers in blocking commands must not use up the 16 connections that Watch can borrow by default.
func TestBlockedWorkersDoNotStarveWatchOrSubscribe(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	const workers = 16 + 1
	jobs := make(chan string, workers)
	for range workers {
		go func() {
			pop := split("BLPOP jobs 0")
			if err := c.Blocking(ctx, pop); err != nil {
				t.Error(err)
			}
			got, _ := pop.Strings()
			jobs <- fmt.Sprint(got)
		}()
	}
	awaitBlocked(t, s, workers)
	require.NoError(t, c.Watch(ctx, func(tx *Conn) error { return tx.Do(ctx, NewTx(Set("k", "v"))) }, "k"))
	sub, err := c.Subscribe(ctx, "c")
	require.NoError(t, err)
	do(t, c, Publish("c", "x"))
	require.Equal(t, "x", string(next(t, sub).Payload))
	var want, got []string
	for i := range workers {
		do(t, c, RPush("jobs", fmt.Sprint(i)))
		want, got = append(want, fmt.Sprintf("[jobs %d]", i)), append(got, <-jobs)
	}
	require.Equal(t, want, got)
}

func TestBlockingCallWaitsForServerRestart(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	out := make(chan error, 1)
	pop := func() { out <- c.Blocking(context.Background(), split("BLPOP q 0")) }
	go pop()
	awaitBlocked(t, s, 1)
	s.Kill9()
	requireMaybe(t, <-out)

	var err error
	testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(timeout time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		err = c.Blocking(ctx, split("BLPOP q 0"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		return errors.Is(err, syscall.ECONNREFUSED) // it says why there was no connection
	})
	require.ErrorIs(t, err, fdengine.ErrUnavailable)

	go pop()
	s.Restart()
	awaitBlocked(t, s, 1)
	do(t, c, RPush("q", "job"))
	require.NoError(t, <-out)
}

// After a failover, the shared connection leads to another server, where the blocked connection's
// id may belong to an unrelated client.
func TestUnblockGoesOnlyToServerThatIssuedID(t *testing.T) {
	t.Parallel()
	old, successor := start(t, testserver.RedisOptions{}), start(t, testserver.RedisOptions{})
	var addr atomic.Value
	addr.Store(old.Addr())
	c := connect(t, Options{Addr: old.Addr(), DialFunc: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr.Load().(string))
	}})
	ctx, cancel := context.WithCancel(context.Background())
	out := make(chan error, 1)
	go func() { out <- c.Blocking(ctx, split("BLPOP q 0")) }()
	awaitBlocked(t, old, 1)
	addr.Store(successor.Addr())
	cancel()
	err := <-out
	require.ErrorIs(t, err, context.Canceled)
	requireMaybe(t, err)
	require.NotContains(t, successor.Text("INFO", "commandstats"), "unblock")
	awaitBlocked(t, old, 0)
}

// Data that arrives between two commands on a lent connection must not be taken as the reply to the
// second command.
func TestUnsolicitedReplyInvalidatesLentConnection(t *testing.T) {
	server, addr, err := scripted.ListenTCP(scripted.Options{})
	require.NoError(t, err)
	defer server.Close()
	c := connect(t, Options{Addr: addr})
	conn, err := c.Lend(context.Background())
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.Do(context.Background(), Echo("a")))
	server.Conn(0).Push([]byte("+stray\r\n"))
	for conn.conn.Quiet() { // wait until the stray reply has arrived
		runtime.Gosched()
	}
	err = conn.Do(context.Background(), Incr("n"))
	require.ErrorIs(t, err, ErrSessionLost)
	require.Equal(t, carry.NotSent, fdengine.FateOf(err))
	require.Zero(t, server.Executions("n"))
}

func TestDecoderPanicFailsCommandAndLentConnection(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	conn, err := c.Lend(context.Background())
	require.NoError(t, err)
	err = conn.Do(context.Background(), panicking{Incr("n")})
	require.ErrorContains(t, err, "DecodeReply")
	require.Equal(t, carry.Answered, fdengine.FateOf(err))
	require.ErrorIs(t, conn.Do(context.Background(), Incr("n")), ErrSessionLost)
	conn.Close()
	require.NoError(t, c.Blocking(context.Background(), split("WAIT 0 0")))
	require.Equal(t, "1", s.Text("GET", "n"))
	require.EqualValues(t, 2, c.Stats().Lent.Dials)
}

type panicking struct{ *Cmd }

func (panicking) DecodeReply(fdengine.Reply) error { panic("boom") }
