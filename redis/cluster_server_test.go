package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/pubsub"
)

// A redirect breaks a Stream, so a Stream that starts before the slot map is loaded must not guess
// its master.
func TestStreamsCanStartBeforeSlotMapIsLoaded(t *testing.T) {
	_, c := borrowClusterWithClient(t)
	var all sync.WaitGroup
	for g := range 16 {
		all.Go(func() { require.NoError(t, c.Stream().Do(bg, Set(fmt.Sprint("k", g), "early"))) })
	}
	all.Wait()
}

// A script can return a MOVED error of its own, so the engine does not follow MOVED for scripts.
// Real redirects must still be followed, by DoBatch and Submit as well as by Do.
func TestScriptsFollowClusterRedirects(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	const source = "return redis.call('INCR', KEYS[1])"
	count := func(n int64) {
		for i := range 12 {
			key := fmt.Sprint("e", i)
			got, err := Ask(ctx, c, NewCmd("EVAL", source, 1, key), (*Cmd).Int64)
			require.NoError(t, err, key)
			require.Equal(t, n, got)
			cmd, err := c.RunScript(ctx, NewScript(source), []string{key})
			require.NoError(t, err, key)
			got, err = cmd.Int64()
			require.NoError(t, err)
			require.Equal(t, n+1, got)
		}
	}
	many := func() (cmds []*Cmd) {
		for i := range 12 {
			cmds = append(cmds, NewCmd("EVAL", source, 1, fmt.Sprint("e", i)))
		}
		return cmds
	}
	batch := func(n int64) {
		cmds := many()
		require.NoError(t, c.DoBatch(ctx, cmds, nil))
		for _, cmd := range cmds {
			got, err := cmd.Int64()
			require.NoError(t, err)
			require.Equal(t, n, got)
		}
	}
	submitted := func(n int64) {
		for i, cmd := range many() {
			out := newOutcome()
			if i%2 == 0 {
				require.NoError(t, c.Submit(ctx, cmd, out))
			} else {
				require.NoError(t, c.TrySubmit(cmd, out))
			}
			<-out.done
			require.NoError(t, out.err)
			require.Same(t, cmd, out.cmd)
			got, err := cmd.Int64()
			require.NoError(t, err)
			require.Equal(t, n, got)
		}
	}
	count(1)
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "few", "on", ">pw", "~*", "+eval", "+incr", "+cluster|slots")
	}
	few, err := NewCluster(Options{Addrs: nodes.Addrs()[:1], Username: "few", Password: "pw"})
	require.NoError(t, err)
	defer func() { _ = few.Close(); <-few.Done() }()
	other := NewCmd("EVAL", source, 1, "{e0}few")
	require.NoError(t, few.Do(ctx, other))
	a, b := nodes.Master(0), nodes.Master(10000)
	move := func(from, to *testserver.Redis) {
		for _, key := range []string{"e0", "e4", "e8"} {
			slot := int(cluster.Slot([]byte(key)))
			nodes.MoveSlots(slot, slot, from, to)
		}
	}
	move(a, b)
	count(3)
	require.Eventually(t, func() bool { return few.Do(ctx, other) == nil }, followLimit, time.Millisecond, "without the right to MULTI too, once it was told")
	move(b, a)
	batch(5)
	move(a, b)
	submitted(6)

	own := fmt.Sprintf("redis.call('INCR', KEYS[1]) return redis.error_reply('MOVED %d %s')", cluster.Slot([]byte("own")), testserver.FreeAddr(t))
	require.Equal(t, "MOVED", codeOf(c.Do(ctx, NewCmd("EVAL", own, 1, "own"))))
	n, err := Ask(ctx, c, Get("own"), (*Cmd).Int64)
	require.NoError(t, err)
	require.EqualValues(t, 1, n, "its own word is its answer")

	used := NewCmd("EVAL", source, 1, "used")
	require.NoError(t, c.Do(ctx, used))
	require.NoError(t, c.Close())
	require.ErrorIs(t, c.Do(ctx, used), fdengine.ErrClosed, "not the answer of before")
}

func TestEveryClientMethodWorksInClusterMode(t *testing.T) {
	_, c := borrowClusterWithClient(t)
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	var early sync.WaitGroup
	for g := range 16 { // start these Streams first, while the slot map is not loaded yet
		early.Go(func() { require.NoError(t, c.Stream().Do(ctx, Set(fmt.Sprint("do", g, "-0"), "early"))) })
	}
	early.Wait()
	require.NoError(t, c.Ping(ctx))
	<-c.Ready()
	require.Nil(t, c.Engine())
	require.Len(t, c.Masters(), 3)
	keys, each := keysOf(c), sized(54, 100) // each master gets more keys than one SCAN returns

	t.Run("Do, of many callers and keys", func(t *testing.T) {
		var all sync.WaitGroup
		for g := range 64 {
			all.Go(func() {
				for i := range each {
					key := fmt.Sprint("do", g, "-", i)
					require.NoError(t, c.Do(ctx, Set(key, key)))
					v, err := Ask(ctx, c, Get(key), (*Cmd).Text)
					require.NoError(t, err)
					require.Equal(t, key, v)
				}
			})
		}
		all.Wait()
		require.EqualValues(t, 3, c.Stats().Engine.Sessions)
	})
	t.Run("Do, for all masters", func(t *testing.T) {
		n, err := Ask(ctx, c, Build("DBSIZE"), (*Cmd).Int64)
		require.NoError(t, err)
		require.EqualValues(t, 64*each, n)
		found, err := Ask(ctx, c, NewCmd("KEYS", "do1-*"), (*Cmd).Strings)
		require.NoError(t, err)
		require.Len(t, found, each)
		require.ErrorIs(t, c.Do(ctx, NewCmd("CLIENT", "LIST")), errPerMaster)
		seen := map[string]bool{}
		for key, err := range c.ScanIter(ctx, ScanArgs{Match: "do1-*"}) {
			require.NoError(t, err)
			require.False(t, seen[key])
			seen[key] = true
		}
		require.Len(t, seen, each)
		require.ErrorContains(t, c.Do(ctx, NewCmd("SCAN", "x")), "no cursor")
	})
	t.Run("DoBatch, in the order of each master", func(t *testing.T) {
		script := NewScript("return KEYS[1]")
		cmds := []*Cmd{Set(keys[0], 1), Build("FLUSHALL"), script.Load()}
		for _, key := range keys {
			cmds = append(cmds, Set(key, "v"), script.EvalSha([]string{key}), Get(key))
		}
		size := Build("DBSIZE")
		errs := make([]error, len(cmds)+1)
		require.NoError(t, c.DoBatch(ctx, append(cmds, size), errs))
		n, err := size.Int64()
		require.NoError(t, err)
		require.EqualValues(t, len(keys), n)
	})
	t.Run("Submit, TrySubmit and SubmitAll", func(t *testing.T) {
		for _, key := range keys {
			a, b := newOutcome(), newOutcome()
			require.NoError(t, c.Submit(ctx, Set(key, "v"), a))
			require.NoError(t, c.TrySubmit(Get(key), b))
			<-a.done
			<-b.done
			require.NoError(t, errors.Join(a.err, b.err))
		}
		require.ErrorIs(t, c.Submit(ctx, Build("DBSIZE"), newOutcome()), errForAll)
		some := func(yield func(*Cmd) bool) {
			for i := range 1000 {
				if !yield(Set(fmt.Sprint("all", i), i)) {
					return
				}
			}
		}
		for _, err := range fdengine.SubmitAll(ctx, c, some) {
			require.NoError(t, err)
		}
	})
	t.Run("Stream, of one slot", func(t *testing.T) {
		s := c.Stream()
		for i := range 100 {
			require.NoError(t, s.Do(ctx, RPush("{"+keys[1]+"}list", i)))
		}
		require.ErrorIs(t, s.Do(ctx, Incr(keys[0])), errStreamSlots)
		require.NoError(t, s.Do(ctx, Get(keys[1])))
		require.NoError(t, s.Flush(ctx))
		require.NoError(t, s.Close())
	})
	t.Run("a Tx, Watch and Lend", func(t *testing.T) {
		require.ErrorIs(t, c.Do(ctx, NewTx(Incr(keys[0]), Incr(keys[1]))), errManySlots)
		for i, key := range keys {
			n := fmt.Sprintf("{%s}n%d", key, i)
			require.NoError(t, c.Do(ctx, NewTx(Incr(n), Incr(n))))
			require.NoError(t, addOne(c, n))
			l, err := c.Lend(ctx)
			require.NoError(t, err)
			got, err := Ask(ctx, l, Get(n), (*Cmd).Int64)
			require.NoError(t, err)
			require.EqualValues(t, 3, got)
			l.Close()
		}
	})
	t.Run("Blocking", func(t *testing.T) {
		for _, key := range keys {
			list := "{" + key + "}pop"
			out := make(chan error, 1)
			pop := NewCmd("BLPOP", list, 0)
			go func() { out <- c.Blocking(ctx, pop) }()
			require.NoError(t, c.Do(ctx, RPush(list, "x")))
			require.NoError(t, <-out)
		}
	})
	t.Run("RunScript", func(t *testing.T) {
		for _, key := range keys {
			cmd, err := c.RunScript(ctx, NewScript("return KEYS[1] .. ARGV[1]"), []string{key}, "!")
			require.NoError(t, err)
			got, err := cmd.Text()
			require.NoError(t, err)
			require.Equal(t, key+"!", got)
		}
	})
	t.Run("Subscribe, PSubscribe and SSubscribe", func(t *testing.T) {
		all, err := c.Subscribe(ctx, keys...)
		require.NoError(t, err)
		some, err := c.PSubscribe(ctx, "k*")
		require.NoError(t, err)
		for _, key := range keys {
			do(t, c, Publish(key, "m"))
			require.Equal(t, key, next(t, all).Channel)
			require.Equal(t, key, next(t, some).Channel)
			if !since7() {
				continue
			}
			shard, err := c.SSubscribe(ctx, key, "{"+key+"}2")
			require.NoError(t, err)
			do(t, c, NewCmd("SPUBLISH", key, "m"))
			require.Equal(t, key, next(t, shard).Channel)
			require.NoError(t, shard.Close())
		}
		_, err = c.SSubscribe(ctx, keys...)
		require.ErrorIs(t, err, pubsub.ErrChannelSlots)
		require.NoError(t, errors.Join(all.Close(), some.Close()))
	})
	t.Run("a StreamConsumer", func(t *testing.T) {
		jobs := consume(t, c, "me", nil)
		addJobs(t, c, 0, 10)
		seen := map[string]int{}
		for len(seen) < 10 {
			job, err := jobs.Reserve(ctx)
			require.NoError(t, err)
			seen[job.Fields["n"]]++
			require.NoError(t, job.Ack(ctx))
		}
		require.Equal(t, once(0, 10), seen)
		require.NoError(t, jobs.Close())
	})
	t.Run("Shutdown", func(t *testing.T) {
		var outs []*outcome
		for i := range 1000 {
			outs = append(outs, newOutcome())
			require.NoError(t, c.Submit(ctx, Incr(fmt.Sprint("last", i)), outs[i]))
		}
		_, err := c.Shutdown(ctx)
		require.NoError(t, err)
		<-c.Done()
		for _, out := range outs {
			<-out.done
			require.NoError(t, out.err)
		}
		require.ErrorIs(t, c.Do(ctx, Get("k")), fdengine.ErrClosed)
		_, err = c.Lend(ctx)
		require.ErrorIs(t, err, fdengine.ErrClosed)
		_, err = c.Subscribe(ctx, "k")
		require.ErrorIs(t, err, fdengine.ErrClosed)
	})
}

// With unknown endpoints, a redirect contains only a port. The host is that of the node that sent
// the redirect.
func TestTransactionsFollowRedirectsWithoutHost(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0) // cluster-preferred-endpoint-type was added in Redis 7.0
	nodes, _ := startCluster(t, "--cluster-preferred-endpoint-type", "unknown-endpoint")
	for i := range 8 {
		c, err := NewCluster(Options{Addrs: nodes.Addrs()[:1]})
		require.NoError(t, err)
		require.NoError(t, c.Do(bg, NewTx(Incr(fmt.Sprint("k", i)))), i) // no slot map yet, so this may be redirected
		_ = c.Close()
		<-c.Done()
	}
}

func TestKeylessCommandsAvoidPausedMaster(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "600000")
	require.NoError(t, c.Ping(bg))
	frozen := nodes.Master(int(cluster.Slot([]byte(keysOf(c)[slices.Index(c.Masters(), c.MasterOf(nil))]))))
	frozen.Stop()
	defer frozen.Cont()
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(bg, 500*time.Millisecond)
		defer cancel()
		return c.Ping(ctx) == nil
	}, time.Minute, time.Millisecond)
}
