package redis_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// caching starts a server and returns it together with a client whose CacheBytes is most.
func caching(t *testing.T, most int) (*redis.Client, *testserver.Redis) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c, err := redis.New(redis.Options{Addr: s.Addr(), CacheBytes: most})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c, s
}

func text(t *testing.T, c *redis.Client, cmd *redis.Cmd) string {
	t.Helper()
	v, err := redis.Ask(context.Background(), c.Cached(time.Hour), cmd, (*redis.Cmd).Text)
	if errors.Is(err, redis.Nil) {
		return "nothing"
	}
	require.NoError(t, err)
	return v
}

func TestCachedReadHitsUntilKeyChanges(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	ctx := context.Background()
	changes := []struct{ write, now string }{
		{"SET k a", "a"}, {"APPEND k b", "ab"}, {"DEL k", "nothing"}, {"SET k c", "c"}, {"FLUSHALL", "nothing"}, {"SET k d", "d"},
		{"RENAME k other", "nothing"},
	}
	for i, change := range changes {
		s.Text(strings.Fields(change.write)...)
		// The write's invalidation arrives before the PING reply.
		require.NoError(t, c.Ping(ctx))
		for range 3 {
			require.Equal(t, change.now, text(t, c, redis.Get("k")), change.write)
		}
		require.Equal(t, uint64(i+1), c.Stats().Cache.Misses)
	}
	s.Text("SET", "k", "text")
	require.NoError(t, c.Ping(ctx))
	for range 2 {
		_, err := redis.Ask(ctx, c.Cached(time.Hour), redis.HGetAll("k"), (*redis.Cmd).StringMap)
		require.ErrorContains(t, err, "WRONGTYPE")
	}
	require.Equal(t, uint64(len(changes)+2), c.Stats().Cache.Misses, "errors are not kept")
	require.NoError(t, c.Cached(time.Hour).Do(ctx, redis.Set("k", "mine")), "a write goes to the server")
	require.NoError(t, c.Ping(ctx))
	require.Equal(t, "mine", text(t, c, redis.Get("k")))
}

func TestModifyingCachedReplyDoesNotAffectCache(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	ctx, hot := context.Background(), c.Cached(time.Hour)
	s.Text("SET", "k", "12")
	s.Text("HSET", "h", "a", "1")
	for range 3 {
		require.Equal(t, "12", text(t, c, redis.Get("k")))
		b, err := redis.Ask(ctx, hot, redis.Get("k"), (*redis.Cmd).Bytes)
		require.NoError(t, err)
		require.Equal(t, "12", string(b))
		copy(b, "xx")
		n, err := redis.Ask(ctx, hot, redis.Get("k"), (*redis.Cmd).Int64)
		require.NoError(t, err)
		require.Equal(t, int64(12), n)
		all, err := redis.Ask(ctx, hot, redis.HGetAll("h"), (*redis.Cmd).StringMap)
		require.NoError(t, err)
		require.Equal(t, map[string]string{"a": "1"}, all)
	}
	require.Equal(t, uint64(2), c.Stats().Cache.Misses)
	used := redis.Get("k")
	require.NoError(t, hot.Do(ctx, used))
	require.Equal(t, "nothing", text(t, c, used.Reset("GET").Arg("other")))
	require.Equal(t, "12", text(t, c, used.Reset("GET").Arg("k")))
	require.Error(t, hot.Do(ctx, redis.NewCmd("GET", "k", nil)), "an argument that cannot be sent is no reason to leave it out")
}

func TestConcurrentCacheMissesShareOneRequest(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	s.Text("SET", "k", "v")
	require.NoError(t, c.Ping(context.Background()))
	s.Stop()
	var all sync.WaitGroup
	late, cancel := context.WithCancel(context.Background())
	all.Go(func() {
		require.Eventually(t, func() bool { return c.Stats().Cache.Misses > 0 }, time.Minute, time.Millisecond)
		cancel()
		hurried := redis.Get("k").WithTimeout(time.Millisecond)
		require.ErrorIs(t, c.Cached(time.Hour).Do(context.Background(), hurried), fdengine.ErrTimeout)
		require.ErrorIs(t, c.Cached(time.Hour).Do(late, redis.Get("k")), context.Canceled)
		s.Cont()
	})
	for range 100 {
		all.Go(func() { require.Equal(t, "v", text(t, c, redis.Get("k"))) })
	}
	all.Wait()
	require.Equal(t, uint64(1), c.Stats().Cache.Misses)
}

func TestCachedReplyExpiresWithKeyTTL(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	s.Text("DEBUG", "SET-ACTIVE-EXPIRE", "0") // expired keys are now deleted only on access
	var key string
	testserver.Escalate(t, func(ttl time.Duration) (cached bool) {
		key = ttl.String()
		s.Text("SET", key, "v", "PX", fmt.Sprint(ttl.Milliseconds()))
		hits := c.Stats().Cache.Hits
		miss, hit := text(t, c, redis.Get(key)), text(t, c, redis.Get(key))
		return miss == "v" && hit == "v" && c.Stats().Cache.Hits == hits+1
	})
	require.Eventually(t, func() bool { return text(t, c, redis.Get(key)) == "nothing" }, time.Minute, time.Millisecond)
}

func TestCacheBytesLimitsTheCache(t *testing.T) {
	t.Parallel()
	c, _ := caching(t, 10_000)
	for i := range 100 {
		require.Equal(t, "nothing", text(t, c, redis.Get(fmt.Sprint("k", i))))
	}
	s := c.Stats().Cache
	require.LessOrEqual(t, s.Bytes, 10_000)
	require.Greater(t, s.Keys, 10)
}

func TestCacheRequiresRESP3AndCacheBytes(t *testing.T) {
	t.Parallel()
	_, err := redis.New(redis.Options{Addr: "h:1", CacheBytes: 1, Protocol: 2})
	require.ErrorContains(t, err, "CacheBytes is 1")
	c, s := caching(t, 0)
	s.Text("SET", "k", "v")
	for range 2 {
		require.Equal(t, "v", text(t, c, redis.Get("k")))
	}
	require.Zero(t, c.Stats().Cache)
}

// A user whose ACL denies transactions and reading a key's TTL must still be able to read the key.
func TestUntrackableReadFallsBackToUncached(t *testing.T) {
	t.Parallel()
	_, s := caching(t, 0)
	s.Text("SET", "k", "v")
	s.Text("ACL", "SETUSER", "reader", "on", "nopass", "~*", "+get", "+hello", "+client|tracking", "+ping")
	c, err := redis.New(redis.Options{Addr: s.Addr(), Username: "reader", Password: "x", CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for range 2 {
		require.Equal(t, "v", text(t, c, redis.Get("k")))
	}
	require.Zero(t, c.Stats().Cache.Keys)
}

// race writes increasing numbers to keys while other goroutines read them through the cache. After
// each write it pings every master to receive pending invalidations. From then on, no cached read
// may return an older number. After every tenth write to the first key, race calls trouble to
// inject a fault.
func race(t *testing.T, c *redis.Client, write func(key, value string) error, trouble func()) {
	ctx := t.Context()
	var writers, readers sync.WaitGroup
	var stop atomic.Bool
	var known [4]atomic.Int64
	read := func(k int) {
		least := known[k].Load()
		n, err := redis.Ask(ctx, c.Cached(time.Hour), redis.Get(fmt.Sprint("key", k)), (*redis.Cmd).Int64)
		if err != nil && !errors.Is(err, redis.Nil) {
			t.Errorf("key %d: %v", k, err)
		} else if n < least {
			t.Errorf("key %d: %d was read when %d was known", k, n, least)
		}
	}
	for k := range known {
		readers.Go(func() {
			for i := k; !stop.Load(); i++ {
				read(i % len(known))
				if i%64 == 0 {
					// Cache hits never block, so without a pause the readers would starve the
					// writers.
					time.Sleep(50 * time.Microsecond)
				}
			}
		})
		writers.Go(func() {
			for n := int64(1); n <= 100; n++ {
				heard := write(fmt.Sprint("key", k), strconv.FormatInt(n, 10)) == nil
				for _, m := range c.Masters() {
					heard = m.Ping(ctx) == nil && heard
				}
				if heard {
					known[k].Store(n)
				}
				read(k)
				if k == 0 && n%10 == 0 {
					trouble()
				}
			}
		})
	}
	writers.Wait()
	stop.Store(true)
	readers.Wait()
	require.Positive(t, c.Stats().Cache.Hits)
	t.Logf("%+v", c.Stats().Cache)
}

func TestCachedReadsAreNotStaleAfterConnectionLoss(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	w, err := redis.New(redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = w.Close(); <-w.Done() }()
	race(t, c, func(key, value string) error { return w.Do(context.Background(), redis.Set(key, value)) }, func() {
		s.Text("CLIENT", "KILL", "TYPE", "normal")
	})
	require.Greater(t, c.Stats().Engine.Sessions, uint64(5))
}

func TestCacheInvalidationCoversEveryMasterAfterFailover(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	c, err := redis.NewCluster(redis.Options{Addrs: nodes.Addrs(), CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	w, err := redis.NewCluster(redis.Options{Addrs: nodes.Addrs()})
	require.NoError(t, err)
	defer func() { _ = w.Close(); <-w.Done() }()
	write := func(key, value string) error { return w.Do(context.Background(), redis.Set(key, value)) }
	race(t, c, write, func() {})
	nodes.Failover(0)
	for k := range 4 {
		key := fmt.Sprint("key", k)
		require.NoError(t, write(key, "new"))
		require.Eventually(t, func() bool { return text(t, c, redis.Get(key)) == "new" }, 20*time.Second, time.Millisecond)
	}
}

func TestCachedReadIsJudgedByItsOwnTTL(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	s.Text("SET", "k", "v")
	misses := func(ttl time.Duration) uint64 {
		before := c.Stats().Cache.Misses
		require.NoError(t, c.Cached(ttl).Do(t.Context(), redis.Get("k")))
		return c.Stats().Cache.Misses - before
	}

	require.EqualValues(t, 1, misses(time.Hour))
	time.Sleep(20 * time.Millisecond) // the reply's age
	require.EqualValues(t, 1, misses(10*time.Millisecond))
	time.Sleep(20 * time.Millisecond)
	require.Zero(t, misses(time.Hour), "a short ttl does not shorten a long one")
}

// Servers send no invalidation for a change of a consumer group, which DUMP includes.
func TestCachedDumpSeesAConsumerGroup(t *testing.T) {
	t.Parallel()
	c, s := caching(t, 1<<20)
	s.Text("XADD", "jobs", "*", "f", "v")
	before := text(t, c, redis.NewCmd("DUMP", "jobs"))
	s.Text("XGROUP", "CREATE", "jobs", "workers", "0")
	require.NoError(t, c.Ping(t.Context()))
	require.NotEqual(t, before, text(t, c, redis.NewCmd("DUMP", "jobs")))
}
