package redis

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func (r *producerRig) setPolicy(maxmemory, policy string) {
	r.do("CONFIG", "SET", "maxmemory", maxmemory)
	r.do("CONFIG", "SET", "maxmemory-policy", policy)
}

func (r *producerRig) forgetEvictionCheck() {
	r.sender.evictionChecked.Store(nil)
	r.sender.client.backend.primaryOf(r.sender.key).keptAll.Store(nil)
}

func TestProducersShareTheCheckOnlyOfAServerThatEvictsNothing(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		other, err := NewListProducer(r.client, ProducerOptions{Key: "jobs2", Lanes: 1})
		require.NoError(t, err)
		defer func() { _ = other.Close(); <-other.Done() }()
		asksAfter := func(add func() error) bool {
			r.forgetEvictionCheck()
			other.sender.evictionChecked.Store(nil)
			began := time.Now()
			require.NoError(t, add())
			return !other.sender.checkedRecently(began)
		}

		r.setPolicy("1gb", "noeviction")
		require.NoError(t, other.Push(bg, "a"))
		third, err := NewListProducer(r.client, ProducerOptions{Key: "jobs3"})
		require.NoError(t, err)
		defer func() { _ = third.Close(); <-third.Done() }()
		apart := r.client.backend.primaryOf(third.sender.key) != r.client.backend.primaryOf(other.sender.key)
		require.Equal(t, apart, asksAfter(func() error { return third.Push(bg, "a") }), "only another shard shares no check")
		other.sender.volatile.Store(true)
		require.True(t, asksAfter(func() error { third.sender.evictionChecked.Store(nil); return third.Push(bg, "a") }), "it must learn that the policy has changed")
		other.sender.volatile.Store(false)

		r.setPolicy("1gb", "volatile-lru")
		r.do("EXPIRE", "jobs2", "3600")
		require.True(t, asksAfter(func() error { return r.add("a") }))
		require.ErrorContains(t, other.Push(bg, "b"), "PERSIST")
	})
}

// A proxy may keep each queue on another server.
func TestProducersBehindAProxyShareNoCheck(t *testing.T) {
	t.Parallel()
	c, err := New(Options{Addr: testserver.StartTwemproxy(t, start(t, testserver.RedisOptions{})).Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	requireNoSharedCheck(t, c)
}

// After a redirect, the reply is that of another node than the slot's owner.
func TestProducersOfAShardShareOnlyItsOwnCheck(t *testing.T) {
	t.Parallel()
	servers := testserver.StartCluster(t)
	c, err := NewCluster(Options{Addrs: servers.Addrs()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	require.NoError(t, c.Ping(bg))
	began := time.Now()
	push := func(key string) (asked bool) {
		p, err := NewListProducer(c, ProducerOptions{Key: key})
		require.NoError(t, err)
		defer func() { _ = p.Close(); <-p.Done() }()
		asked = !p.sender.checkedRecently(began)
		require.NoError(t, p.Push(bg, "a"))
		return asked
	}

	require.True(t, push("{a}busy"))
	require.False(t, push("{a}other"))
	require.True(t, push("{b}busy"), "it is on another shard")

	third := c.backend.primaryOf([]byte("{c}moving"))
	p, err := NewListProducer(c, ProducerOptions{Key: "{c}moving"})
	require.NoError(t, err)
	defer func() { _ = p.Close(); <-p.Done() }()
	redirected := func(code string) *batchCmd {
		cmd := &batchCmd{shard: third, refusals: refusalLog{sender: p.sender}}
		cmd.Verdict([]byte(code+" 7365 "+servers.Master(0).Addr()+"\r\n"), false)
		return cmd
	}
	fast := &batchCmd{shard: third}
	fast.Fast = true

	for name, tc := range map[string]struct {
		cmd              *batchCmd
		volatile, shared bool
	}{
		"the owner":       {cmd: &batchCmd{shard: third}, shared: true},
		"after ASK":       {cmd: redirected("-ASK")},
		"after MOVED":     {cmd: redirected("-MOVED")},
		"a former owner":  {cmd: &batchCmd{shard: c.backend.primaryOf([]byte("a"))}},
		"the fast form":   {cmd: fast},
		"volatile policy": {cmd: &batchCmd{shard: third}, volatile: true},
	} {
		third.keptAll.Store(nil)
		p.sender.evictionChecked.Store(nil)
		tc.cmd.sent = began
		p.sender.noteEvictionCheck(tc.cmd, tc.volatile)

		require.Equal(t, &began, p.sender.evictionChecked.Load(), name)
		require.Equal(t, tc.volatile, p.sender.volatile.Load(), name)
		if tc.shared {
			require.Equal(t, &began, third.keptAll.Load(), name)
		} else {
			require.Nil(t, third.keptAll.Load(), name)
		}
	}
}

func requireNoSharedCheck(t *testing.T, c *Client) {
	var asks []bool
	began := time.Now()
	for _, key := range []string{"{a}busy", "{a}other"} {
		p, err := NewListProducer(c, ProducerOptions{Key: key})
		require.NoError(t, err)
		asks = append(asks, !p.sender.checkedRecently(began))
		require.NoError(t, p.Push(bg, "a"))
		require.Zero(t, lostAtShutdown(t, p.Shutdown))
	}
	require.Equal(t, []bool{true, true}, asks)
}

func TestProducerRefusesAnEvictableQueue(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		for _, c := range []struct {
			maxmemory, policy string
			ttl               bool
			remedy            string // empty if the job is accepted
		}{
			{"1gb", "allkeys-lru", false, "noeviction"},
			{"1gb", "allkeys-random", true, "noeviction"},
			{"1gb", "volatile-lru", true, "PERSIST"},
			{"1gb", "volatile-lru", false, ""},
			{"0", "allkeys-lru", false, ""},
			{"0", "volatile-lru", true, ""},
			{"1gb", "noeviction", true, ""},
		} {
			r.do("FLUSHALL")
			r.setPolicy(c.maxmemory, c.policy)
			r.reopen(ProducerOptions{AllowEviction: true})
			require.NoError(t, r.add("allowed"), "%v", c)
			if c.ttl {
				r.do("EXPIRE", "jobs", "3600")
			}

			r.reopen(ProducerOptions{})
			for _, err := range []error{r.Check(bg), r.add("default")} {
				if c.remedy == "" {
					require.NoError(t, err, "%v", c)
					continue
				}
				requireFate(t, fdengine.NotSent, err)
				require.ErrorContains(t, err, c.remedy)
				require.ErrorContains(t, err, "AllowEviction")
				require.Equal(t, []string{"allowed"}, r.stored())
			}
		}
	})
}

func TestProducerNoticesThatItsQueueHasBecomeEvictable(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		r.setPolicy("1gb", "volatile-lru")
		require.NoError(t, r.add("before"))
		r.do("EXPIRE", "jobs", "3600")
		requireFate(t, fdengine.NotSent, r.Check(bg)) // it asks however recent the last answer is
		r.sender.evictionChecked.Store(new(time.Now().Add(-evictionCheckEvery)))

		for range 2 {
			err := r.add("refused")
			requireFate(t, fdengine.Answered, err)
			require.ErrorContains(t, err, "PERSIST")
		}
		r.do("PERSIST", "jobs")
		require.NoError(t, r.add("after"))
		require.Equal(t, []string{"before", "after"}, r.stored())
		require.Zero(t, lostAtShutdown(t, r.Shutdown))
	})
}

func TestAStoredBatchIsNotRefusedForEviction(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		r.setPolicy("1gb", "noeviction")
		require.NoError(t, r.add("before"))
		r.forgetEvictionCheck()
		r.loseNextReply(func() { r.setPolicy("1gb", "allkeys-lru") })
		require.NoError(t, r.add("resent"))
		require.ErrorContains(t, r.add("refused"), "AllowEviction", "the reply to a repeat says nothing of the policy")
		require.Equal(t, []string{"before", "resent"}, r.stored())
	})
}

func TestEvictionCheckNeedsNoPermission(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, Options{})
	r.setPolicy("1gb", "volatile-lru")
	for _, denied := range []string{"-pttl", "-info"} {
		r.do("ACL", "SETUSER", "app", denied)
		r.reopen(ProducerOptions{})
		require.NoError(t, r.add(denied))
	}
	if r.checksACL() {
		require.Empty(t, r.do("ACL", "LOG"))
	}
}

// Only the first part of a batch asks, so that a refusal covers all its jobs.
func TestAChangeOfPolicySplitsNoBatch(t *testing.T) {
	eachFormInParts(t, ProducerOptions{}, func(t *testing.T, r *partsRig) {
		r.setPolicy("1gb", "noeviction")
		batchhook.Set(r, func() { r.forgetEvictionCheck() }) // so that every batch asks
		errs := r.send(func(part, _ int) partFault {
			if part == 1 {
				r.setPolicy("1gb", "allkeys-lru")
			}
			return passPart
		})
		require.NoError(t, errors.Join(errs...))
	})
}
