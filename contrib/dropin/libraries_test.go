package dropin_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// cutter is a relay that cuts the connection at every period-th read that mentions a key. It loses
// the request and its reply in turn. A lost reply belongs to a command that has run, which the
// client cannot know.
type cutter struct {
	key    []byte
	period int64
	seen   atomic.Int64
	cuts   atomic.Int64
}

func (c *cutter) attach(l *relay.Link) {
	var loseReply, lost atomic.Bool
	cut := func() {
		if !lost.Swap(true) {
			c.cuts.Add(1)
			l.Cut()
		}
	}
	l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
		if bytes.Contains(data, c.key) {
			switch c.seen.Add(1) % (2 * c.period) {
			case c.period:
				loseReply.Store(true)
			case 0:
				cut()
			}
		}
		if lost.Load() {
			return nil
		}
		return data
	})
	l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
		if loseReply.Load() {
			cut()
			return nil
		}
		return data
	})
}

// clientsUnderCuts returns two go-redis clients, each with its own dialer as if in its own process.
// They keep go-redis's default retries.
func clientsUnderCuts(t *testing.T, s *testserver.Redis, c *cutter) (clients []*goredis.Client) {
	proxy := relay.Start(t, s.Addr(), relay.Options{OnLink: c.attach})
	for range 2 {
		rdb := goredis.NewClient(&goredis.Options{
			Addr: proxy.Addr(), Dialer: dialer(t).DialContext, ReadTimeout: time.Minute,
		})
		t.Cleanup(func() { _ = rdb.Close() })
		clients = append(clients, rdb)
	}
	return clients
}

const workers = 8

// concurrently runs work in goroutines that are spread over the clients, and returns their errors.
func concurrently(clients []*goredis.Client, work func(rdb *goredis.Client, worker int) error) error {
	var all sync.WaitGroup
	errs := make([]error, workers)
	for i := range errs {
		all.Go(func() { errs[i] = work(clients[i%len(clients)], i) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// inDoubt reports whether err is the only failure that a cut may cause.
func inDoubt(err error) bool { return errors.Is(err, fdengine.ErrMaybeExecuted) }

// The holders of a lock extend a string by a separate read and write, on connections that are not
// cut. The lock does not expire during the test, so a lost update means two holders.
func TestLockExcludesHoldersUnderCuts(t *testing.T) {
	t.Parallel()
	const key, rounds = "the-lock", 10
	s, cuts := testserver.StartRedis(t, testserver.RedisOptions{}), &cutter{key: []byte(key), period: 23}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	s.Text("SET", "updates", "")
	var holders, doubts atomic.Int64
	hold := func(token string) error {
		defer holders.Add(-1)
		if n := holders.Add(1); n != 1 {
			return fmt.Errorf("%d holders", n)
		}
		updates, err := s.Do("GET", "updates")
		if err != nil {
			return err
		}
		if owner, err := s.Do("GET", key); err != nil || owner != token {
			return errors.Join(err, fmt.Errorf("the server has the owner %v, not %v", owner, token))
		}
		_, err = s.Do("SET", "updates", fmt.Sprint(updates, "x"))
		return err
	}
	// An Obtain in doubt may have taken the lock. Repeating it with the same token takes that over.
	obtain := func(rdb *goredis.Client, token string) (*redislock.Lock, error) {
		o := &redislock.Options{Token: token, RetryStrategy: redislock.LinearBackoff(5 * time.Millisecond)}
		for {
			lock, err := redislock.Obtain(ctx, rdb, key, time.Hour, o)
			if !inDoubt(err) || ctx.Err() != nil {
				return lock, err
			}
			doubts.Add(1)
		}
	}
	// ErrLockNotHeld is right only after a Release in doubt. Otherwise the script has run twice.
	release := func(lock *redislock.Lock) error {
		for repeated := false; ctx.Err() == nil; repeated = true {
			switch err := lock.Release(ctx); {
			case inDoubt(err):
				doubts.Add(1)
			case repeated && errors.Is(err, redislock.ErrLockNotHeld):
				return nil
			default:
				return err
			}
		}
		return ctx.Err()
	}

	require.NoError(t, concurrently(clientsUnderCuts(t, s, cuts), func(rdb *goredis.Client, worker int) error {
		for round := range rounds {
			token := fmt.Sprintf("%02d-%02d", worker, round)
			lock, err := obtain(rdb, token)
			if err == nil {
				err = errors.Join(hold(token), release(lock))
			}
			if err != nil {
				cancel() // the other workers would wait for the lock
				return err
			}
		}
		return nil
	}))
	require.Equal(t, strings.Repeat("x", workers*rounds), s.Text("GET", "updates"))
	require.Zero(t, s.Int("EXISTS", key))
	require.Positive(t, doubts.Load())
	t.Logf("%d cuts, %d calls in doubt", cuts.cuts.Load(), doubts.Load())
}

// slowLimit allows a burst, and regains no request during a test.
func slowLimit(burst int) redis_rate.Limit {
	return redis_rate.Limit{Burst: burst, Rate: 1, Period: 24 * time.Hour}
}

// charged returns the number of requests that the server has counted for a key under slowLimit.
// Each one extends the life of the limiter's key by a day.
func charged(s *testserver.Redis, key string) int {
	return int(math.Round(float64(s.Int("TTL", "rate:"+key)) / (24 * time.Hour).Seconds()))
}

func TestRateLimitHoldsUnderCuts(t *testing.T) {
	t.Parallel()
	const burst = 150
	s, cuts := testserver.StartRedis(t, testserver.RedisOptions{}), &cutter{key: []byte("rate:"), period: 7}
	var allowed, doubts atomic.Int64
	require.NoError(t, concurrently(clientsUnderCuts(t, s, cuts), func(rdb *goredis.Client, _ int) error {
		for range 10 * burst {
			switch result, err := redis_rate.NewLimiter(rdb).Allow(t.Context(), "api", slowLimit(burst)); {
			case inDoubt(err):
				doubts.Add(1)
			case err != nil:
				return err
			case result.Allowed == 0:
				return nil
			default:
				allowed.Add(1)
			}
		}
		return errors.New("no request was denied")
	}))
	require.Equal(t, burst, charged(s, "api"))
	require.LessOrEqual(t, allowed.Load(), int64(burst))
	require.GreaterOrEqual(t, allowed.Load()+doubts.Load(), int64(burst))
	require.Positive(t, doubts.Load())
}

// On plain sockets, go-redis resends a script whose reply was lost, and the request is counted
// twice. Here each request has a key of its own, which shows how often its script ran.
func TestRateLimiterScriptRunsAtMostOnce(t *testing.T) {
	t.Parallel()
	s, cuts := testserver.StartRedis(t, testserver.RedisOptions{}), &cutter{key: []byte("rate:"), period: 7}
	var results [workers][20]error
	require.NoError(t, concurrently(clientsUnderCuts(t, s, cuts), func(rdb *goredis.Client, worker int) error {
		for i := range results[worker] {
			_, results[worker][i] = redis_rate.NewLimiter(rdb).Allow(t.Context(), fmt.Sprint(worker, "-", i), slowLimit(10))
		}
		return nil
	}))
	doubts := map[int]int{} // calls in doubt, by how often they ran
	for worker := range results {
		for i, err := range results[worker] {
			runs := charged(s, fmt.Sprint(worker, "-", i))
			if inDoubt(err) {
				require.LessOrEqual(t, runs, 1)
				doubts[runs]++
			} else {
				require.NoError(t, err)
				require.Equal(t, 1, runs)
			}
		}
	}
	require.NotEmpty(t, doubts)
	t.Logf("%d cuts; in doubt, %d calls ran and %d did not", cuts.cuts.Load(), doubts[1], doubts[0])
}
