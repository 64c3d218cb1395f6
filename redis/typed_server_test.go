package redis

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

func TestServerCommands(t *testing.T) {
	eachDeployment(t, func(t *testing.T, masters []*testserver.Redis, open func(Options) *Client) {
		for _, protocol := range []int{2, 3} {
			c := open(Options{Protocol: protocol})
			for _, flush := range []func(context.Context) error{c.FlushDB, c.FlushDBAsync, c.FlushAll, c.FlushAllAsync} {
				require.NoError(t, c.DoBatch(bg, []*Cmd{Incr("k1"), Incr("k2"), Incr("k3")}, nil))
				size, err := c.MemoryUsage(bg, "k1")
				require.NoError(t, err)
				require.Positive(t, size)
				require.NoError(t, flush(bg))
				keys, _ := storedKeys(t, masters)
				require.Empty(t, keys)
			}
			require.Equal(t, Nil, second(c.MemoryUsage(bg, "k1")))
			require.NoError(t, equal(t, "hello")(c.Echo(bg, "hello")))

			limit := fmt.Sprint(100 + protocol)
			require.NoError(t, c.ConfigSet(bg, "slowlog-max-len", limit))
			require.NoError(t, equal(t, map[string]string{"slowlog-max-len": limit})(c.ConfigGet(bg, "slowlog-max-l*")))
			require.NoError(t, c.ConfigResetStat(bg))
			var ports, want []string
			for i, m := range masters {
				setting, _ := m.Do("CONFIG", "GET", "slowlog-max-len")
				require.Equal(t, []any{"slowlog-max-len", limit}, setting)
				require.NotContains(t, m.Text("INFO", "commandstats"), "cmdstat_incr")
				info, err := c.Masters()[i].InfoMap(bg, "server")
				require.NoError(t, err)
				ports, want = append(ports, "127.0.0.1:"+info["Server"]["tcp_port"]), append(want, m.Addr())
			}
			require.ElementsMatch(t, want, ports)
			info, err := c.Info(bg)
			require.NoError(t, err)
			require.True(t, strings.HasPrefix(info, "# Server"), info)
			clients, err := c.Masters()[0].ClientList(bg)
			require.NoError(t, err)
			require.Regexp(t, "^id=", clients)

			before := time.Now().Truncate(time.Microsecond)
			now, err := c.Time(bg)
			require.NoError(t, err)
			require.WithinRange(t, now, before, time.Now())

			sub, err := c.SubscribeTo(bg, SubscribeOptions{Channels: []string{limit}, Patterns: []string{limit + "*"}})
			require.NoError(t, err)
			require.NoError(t, equal(t, []string{limit})(c.PubSubChannels(bg, limit)))
			require.NoError(t, equal(t, map[string]int64{limit: 1, "none": 0})(c.PubSubNumSub(bg, limit, "none")))
			pollUntil(t, func() bool { n, err := c.PubSubNumPat(bg); return err == nil && n == 1 })
			require.NoError(t, sub.Close())
		}
	})
}

func TestStructsInTypedCallsAndPipelines(t *testing.T) {
	t.Parallel()
	type account struct {
		Name   string `redis:"name"`
		Visits int    `redis:"visits"`
		Note   string `redis:"note,omitempty"`
	}
	s := start(t, testserver.RedisOptions{})
	c, ann := connect(t, Options{Addr: s.Addr(), CacheBytes: 1 << 20}), account{Name: "Ann", Visits: 3}
	s.Text("HSET", "{u}bad", "visits", "many")
	for _, p := range []*Pipeline{c.Pipeline(), c.TxPipeline()} {
		s.Text("DEL", "{u}1")
		var got, other account
		added, read := p.HSetStruct("{u}1", &ann), p.HGetAllStruct("{u}1", &got)
		missing, bad := p.HGetAllStruct("{u}2", &other), p.HGetAllStruct("{u}bad", &other)
		require.ErrorContains(t, p.Exec(bg), "field visits")
		require.NoError(t, equal(t, int64(2))(added.Result()))
		require.NoError(t, equal(t, ann)(got, read.Err()))
		require.Equal(t, "3", s.Text("HGET", "{u}1", "visits"))
		require.Equal(t, Nil, missing.Err())
		require.Equal(t, fdengine.Answered, fdengine.FateOf(bad.Err()))
	}
	for range 2 {
		got := account{Note: "kept"}
		require.NoError(t, c.WithCache(time.Hour).HGetAllStruct(bg, "{u}1", &got))
		require.Equal(t, account{"Ann", 3, "kept"}, got)
	}
	for _, invalid := range []any{nil, "text", (*account)(nil), struct{}{}} {
		require.ErrorIs(t, second(c.HSetStruct(bg, "k", invalid)), ErrInvalidArgument)
		require.ErrorIs(t, c.HGetAllStruct(bg, "{u}1", invalid), ErrInvalidArgument)
	}
}

func TestResultsAndRepliesForTestDoubles(t *testing.T) {
	require.NoError(t, equal(t, "v")(NewResult("v", nil).Result()))
	require.Equal(t, Nil, NewResult("v", Nil).Err())
	require.Empty(t, NewResult("v", Nil).Val())

	refusal := &ServerError{Code: "ERR", Message: "two\nlines"}
	r, err := NewReply([]any{"a", []byte("b"), uint8(1), 1.5, math.Inf(1), true, nil, refusal, map[string][]int{"k": {-2}}})
	require.NoError(t, err)
	all, err := r.Any()
	require.NoError(t, err)
	require.Equal(t, []any{"a", "b", int64(1), 1.5, math.Inf(1), true, nil, refusal, resp.Map{{Key: "k", Value: []any{int64(-2)}}}}, all)
	r, _ = NewReply(7)
	require.NoError(t, equal(t, int64(7))(r.Int64()))
	r, _ = NewReply(nil)
	require.Equal(t, Nil, second(r.Text()))
	cycle := []any{nil}
	cycle[0] = cycle
	for _, invalid := range []any{cycle, struct{}{}, uint64(math.MaxUint64), map[int]int{}} {
		require.ErrorIs(t, second(NewReply(invalid)), ErrInvalidArgument)
	}
}
