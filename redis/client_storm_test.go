package redis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// dialMutedFrom returns a DialFunc for addr whose connections lose the given reply and all later ones.
func dialMutedFrom(t *testing.T, addr, reply string) func(context.Context, string, string) (net.Conn, error) {
	link := relay.Start(t, addr, relay.Options{OnLink: func(l *relay.Link) {
		muted := false
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if muted {
				return nil
			}
			data, _, muted = bytes.Cut(data, []byte(reply))
			return data
		})
	}})
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, link.Addr())
	}
}

// A slow command at the head of the pipeline makes the commands behind it time out. Resending them
// after each timeout would make the server run them many times.
func TestSlowScriptDoesNotDuplicateWritesBehindIt(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for name, class := range map[string]carry.Class{"replayed": carry.Replay, "not replayed": carry.NoRetry} {
		t.Run(name, func(t *testing.T) {
			s.Text("FLUSHALL")
			// A client that was paused while the script ran would find the reply before its timeout.
			dial := dialMutedFrom(t, s.Addr(), "+late")
			c := connect(t, Options{Addr: s.Addr(), DialFunc: dial, Engine: fdengine.Options{ReadTimeout: 150 * time.Millisecond}})
			do(t, c, Echo("connected"))
			// Since Redis 7.2, TIME does not advance within a script, so there the iteration limit
			// ends the loop.
			slow := NewScript(`redis.call('INCR', 'slow')
				local function now() local t = redis.call('TIME') return t[1] * 1000000 + t[2] end
				local start = now()
				for i = 1, 1500000 do if now() - start > 500000 then break end end
				return redis.status_reply('late')`)
			head := newOutcome()
			require.NoError(t, c.Submit(context.Background(), slow.Eval(nil).WithClass(class).WithBudget(1), head))
			var cmds []*Cmd
			for i := range 100 {
				cmds = append(cmds, Incr(fmt.Sprintf("n%d", i)))
			}
			errs := submitAll(t, c, cmds)
			<-head.done
			requireMaybe(t, head.err)
			// Once the server answers on the newest connection, it has finished all commands from
			// the old ones.
			do(t, c, Echo("over"))
			for i, err := range errs {
				n := s.Int("GET", fmt.Sprintf("n%d", i))
				switch {
				case err == nil:
					require.Equal(t, 1, n)
				case fdengine.FateOf(err) == carry.NotSent:
					require.Zero(t, n)
				default:
					requireMaybe(t, err)
					require.LessOrEqual(t, n, 1)
				}
			}
			want := 1
			if class == carry.Replay {
				want = 2
				require.ErrorIs(t, head.err, fdengine.ErrBudget)
			}
			require.LessOrEqual(t, s.Int("GET", "slow"), want)
		})
	}
}
