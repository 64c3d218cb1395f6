package redis

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

// RESP2 returns members and scores as a flat list, and RESP3 as a list of pairs. Decoding the pairs
// as a flat list would silently return half the members, each with another member as its score.
func TestPairsDecodeToTheSameMapInRESP2AndRESP3(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	four := map[string]string{"a": "1", "b": "2.5", "c": "3", "d": "inf"}
	for _, protocol := range []int{2, 3} {
		c := connect(t, Options{Addr: s.Addr(), Protocol: protocol})
		do(t, c, split("FLUSHALL"))
		do(t, c, split("ZADD z 1 a 2.5 b 3 c inf d"))
		do(t, c, split("ZADD one 1 a"))
		do(t, c, split("HSET h a 1 b 2.5 c 3 d inf"))
		for _, tc := range []struct {
			line string
			want map[string]string
		}{
			{"ZRANGE z 0 -1 WITHSCORES", four},
			{"ZRANGE one 0 -1 WITHSCORES", map[string]string{"a": "1"}},
			{"ZRANGE none 0 -1 WITHSCORES", map[string]string{}},
			{"ZREVRANGE z 0 -1 WITHSCORES", four},
			{"ZRANGEBYSCORE z 1 +inf WITHSCORES", four},
			{"ZREVRANGEBYSCORE z +inf 0 WITHSCORES", four},
			{"ZUNION 1 z WITHSCORES", four},
			{"ZINTER 1 z WITHSCORES", four},
			{"ZDIFF 1 z WITHSCORES", four},
			{"ZRANDMEMBER z 4 WITHSCORES", four},
			{"HRANDFIELD h 4 WITHVALUES", four},
			{"HGETALL h", four},
			{"ZPOPMIN one 1", map[string]string{"a": "1"}},
			{"ZPOPMAX z", map[string]string{"d": "inf"}},
			{"ZPOPMAX z 3", map[string]string{"a": "1", "b": "2.5", "c": "3"}},
		} {
			cmd := do(t, c, split(tc.line))
			got, err := MapOf(cmd, (*resp.Reader).Text)
			require.NoError(t, err, tc.line)
			require.Equal(t, tc.want, got, "%s, version %d", tc.line, protocol)
			inTurn, err := cmd.Strings()
			require.NoError(t, err, tc.line)
			require.Len(t, inTurn, 2*len(tc.want))
		}
		do(t, c, split("ZADD z 1.5 a"))
		scores := do(t, c, split("ZRANGE z 0 -1 WITHSCORES"))
		same, err := MapOf(scores, (*resp.Reader).Float)
		require.NoError(t, err)
		require.Equal(t, map[string]float64{"a": 1.5}, same)
		asSent, err := scores.Map()
		require.NoError(t, err)
		require.Equal(t, resp.Map{{Key: "a", Value: map[int]any{2: "1.5", 3: 1.5}[protocol]}}, asSent)
		do(t, c, split("XADD s 1-1 f v g w"))
		do(t, c, split("XADD s 1-2 f x"))
		type fields = map[string]string
		read := func(r *resp.Reader) (fields, error) {
			n, err := r.Map()
			out := fields{}
			for range n {
				k, _ := r.Text()
				out[k], err = r.Text()
			}
			return out, err
		}
		entries := map[string]fields{"1-1": {"f": "v", "g": "w"}, "1-2": {"f": "x"}}
		got, err := MapOf(do(t, c, split("XRANGE s - +")), read)
		require.NoError(t, err)
		require.Equal(t, entries, got)
		streams, err := MapOf(do(t, c, split("XREAD STREAMS s 0")), func(r *resp.Reader) (map[string]fields, error) {
			out := map[string]fields{}
			n, err := r.Map()
			for range n {
				k, _ := r.Text()
				out[k], err = read(r)
			}
			return out, err
		})
		require.NoError(t, err)
		require.Equal(t, map[string]map[string]fields{"s": entries}, streams, "version %d", protocol)
		m, err := do(t, c, split("XRANGE s - +")).Map()
		require.NoError(t, err)
		require.Equal(t, resp.Map{{Key: "1-1", Value: []any{"f", "v", "g", "w"}}, {Key: "1-2", Value: []any{"f", "x"}}}, m)
	}
}
