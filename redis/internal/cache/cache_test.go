package cache

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const one = ":1\r\n"

// encode returns the RESP form of requests, which are separated by semicolons.
func encode(requests string) (b []byte) {
	for request := range strings.SplitSeq(requests, ";") {
		b = scripted.AppendRequest(b, strings.Fields(request)...)
	}
	return b
}

func args(request string) *command.Args {
	a, _, err := command.Split(encode(request))
	if err != nil {
		panic(err)
	}
	return &a
}

func newConn() *pool.Conn { return pool.NewConn(nil, nil, time.Now()) }

// tracked returns a cache that has a tracking connection and holds a reply for each command in
// reads.
func tracked(limit int, reads ...string) *Cache {
	s := New(limit)
	s.Track(newConn())
	for _, read := range reads {
		keep(s, read, one)
	}
	return s
}

// keep caches frame for an hour as the reply to the command read. The command's second word is the
// key.
func keep(s *Cache, read, frame string) {
	key := []byte(strings.Fields(read)[1])
	s.Keep(args(read), key, []byte(frame), time.Now(), time.Hour, s.Version(key))
}

// cached returns the commands in reads that have a cached reply.
func cached(s *Cache, reads ...string) (found []string) {
	for _, read := range reads {
		if s.Lookup(args(read), time.Hour) != nil {
			found = append(found, read)
		}
	}
	return found
}

func TestReplyHasTextOnlyForBulkStrings(t *testing.T) {
	for frame, text := range map[string]string{"$4\r\na\r\nb\r\n": "a\r\nb", "$0\r\n\r\n": "", "$-1\r\n": "", "_\r\n": "", "+OK\r\n": "", one: ""} {
		s, buf := tracked(1<<20), []byte(frame)
		s.Keep(args("GET k"), []byte("k"), buf, time.Now(), time.Hour, Version{})
		clear(buf) // simulates the reader reusing its buffer
		r := s.Lookup(args("GET k"), time.Hour)
		require.Equal(t, frame, r.Frame)
		require.Equal(t, text, r.Text)
	}
}

func TestReplyExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tracked(1<<20, "GET k")
		time.Sleep(time.Hour - 1)
		require.NotEmpty(t, cached(s, "GET k"))
		time.Sleep(time.Nanosecond)
		require.Empty(t, cached(s, "GET k"))
	})
}

func TestLookupNeedsACurrentConnection(t *testing.T) {
	for name, change := range map[string]func(*Cache, *pool.Conn){
		"lost":           func(s *Cache, _ *pool.Conn) { s.Track(nil); keep(s, "GET k", one) },
		"replaced":       func(s *Cache, _ *pool.Conn) { s.Track(newConn()) },
		"former primary": func(_ *Cache, conn *pool.Conn) { conn.MarkHandoff() },
	} {
		s, conn := New(1<<20), newConn()
		s.Track(conn)
		keep(s, "GET k", one)
		require.NotEmpty(t, cached(s, "GET k"), name)
		change(s, conn)
		require.Empty(t, cached(s, "GET k"), name)
	}
}

func TestLookupSkipsInvalidCommand(t *testing.T) {
	a := args("GET k")
	a.Refuse(io.EOF)
	require.Nil(t, tracked(1<<20, "GET k").Lookup(a, time.Hour))
}

func TestNilCacheIsEmpty(t *testing.T) {
	var s *Cache
	s.Track(newConn())
	s.Written(encode("SET k v"))
	require.Nil(t, s.Lookup(args("GET k"), time.Hour))
	require.False(t, s.Current())
	require.Zero(t, s.Stats())
}

func TestStatsCountHitsButNotLookups(t *testing.T) {
	s := tracked(1<<20, "GET k", "STRLEN k")
	require.Same(t, s.Lookup(args("GET k"), time.Hour), s.Hit(args("GET k"), time.Hour))
	require.Nil(t, s.Hit(args("GET other"), time.Hour))
	s.Miss()
	got := s.Stats()
	require.Equal(t, Stats{Keys: 1, Bytes: got.Bytes, Hits: 1, Misses: 1}, got)
}

func TestReplacedReplyIsCountedOnce(t *testing.T) {
	s := tracked(1<<20, "GET k")
	before := s.Stats().Bytes
	keep(s, "GET k", ":1000\r\n")
	require.Equal(t, before+3, s.Stats().Bytes)
	s.Written(encode("DEL k"))
	require.Zero(t, s.Stats())
}

func TestOversizedReplyEvictsNothing(t *testing.T) {
	s := tracked(1000, "GET small")
	keep(s, "GET large", "+"+strings.Repeat("x", 1000)+"\r\n")
	require.Equal(t, []string{"GET small"}, cached(s, "GET small", "GET large"))
}

func TestEvictionKeepsTheByteLimit(t *testing.T) {
	s := tracked(100_000)
	for i := range 2000 {
		keep(s, fmt.Sprint("GET k", i), one)
		if s.Hit(args("GET often"), time.Hour) == nil {
			keep(s, "GET often", one)
		}
		require.LessOrEqual(t, s.Stats().Bytes, 100_000)
	}
	require.Greater(t, s.Stats().Hits, uint64(1900), "a key in constant use is rarely evicted")
	require.Greater(t, s.Stats().Bytes, 99_000, "it evicts no more than it must")
}

// Eviction follows Go's random map order, so the test runs many rounds.
func TestEvictionSparesUsedKeys(t *testing.T) {
	reads := []string{"GET a", "GET b", "GET c", "GET d"}
	room := tracked(1<<20, reads[:3]...).Stats().Bytes
	for range 100 {
		s := tracked(room, reads...) // filling the cache causes an eviction, which marks all keys as unused
		left := cached(s, reads...)
		require.Len(t, left, 3)
		s.Hit(args(left[0]), time.Hour)
		keep(s, "GET e", one)
		require.Len(t, cached(s, left[0], "GET e"), 2)
		require.Equal(t, 3, s.Stats().Keys)
	}
}

func TestInvalidateDropsAllRepliesOfAKey(t *testing.T) {
	reads := []string{"GET a", "STRLEN a", "GET b", "GET c"}
	for keys, want := range map[string][]string{
		"*1\r\n$1\r\na\r\n":        {"GET b", "GET c"},
		"*3\r\n+a\r\n+x\r\n+c\r\n": {"GET b"},
		"*0\r\n":                   reads,
		"_\r\n":                    nil,
	} {
		s := tracked(1<<20, reads...)
		s.Invalidate(resp.NewReader([]byte(keys)))
		require.Equal(t, want, cached(s, reads...), "%q", keys)
		require.Equal(t, tracked(1<<20, want...).Stats(), s.Stats(), "%q", keys)
	}
}

func TestConcurrentMissesShareAFetch(t *testing.T) {
	s := New(1 << 20)
	first, leader := s.Join(args("GET k"), false)
	require.True(t, leader)
	second, leader := s.Join(args("GET k"), false)
	require.False(t, leader)
	require.Same(t, first, second)
	_, leader = s.Join(args("STRLEN k"), false)
	require.True(t, leader)
	s.Finish(first, nil)
	_, leader = s.Join(args("GET k"), false)
	require.True(t, leader)
}

func TestWaitersShareOnlyAnOutage(t *testing.T) {
	outage := &fdengine.CallError{Fate: fdengine.MaybeExecuted, Class: fdengine.ErrUnavailable, Cause: io.EOF}
	for name, tc := range map[string]struct {
		failFast  bool
		err, want error
	}{
		"success":            {},
		"outage":             {err: outage, want: failure.NotSent(fdengine.ErrUnavailable, io.EOF)},
		"leader failed fast": {failFast: true, err: outage},
		"leader canceled":    {err: failure.NotSent(nil, context.Canceled)},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, start := New(1<<20), time.Now()
			f, _ := s.Join(args("GET k"), tc.failFast)
			time.AfterFunc(time.Second, func() { s.Finish(f, tc.err) })
			require.Equal(t, tc.want, f.Await(t.Context()), name)
			require.Equal(t, time.Second, time.Since(start), name)
		})
	}
}

func TestAwaitStopsWaitingForStuckFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := New(1<<20).Join(args("GET k"), false)
		start := time.Now()
		require.NoError(t, f.Await(t.Context()))
		require.Equal(t, fetchWait, time.Since(start))

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.Equal(t, failure.NotSent(nil, context.Canceled), f.Await(ctx))
	})
}
