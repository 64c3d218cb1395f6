package dial

import (
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

func TestReceiveTimesOutNeitherEarlyNorLate(t *testing.T) {
	for _, timeout := range []time.Duration{time.Millisecond, 300 * time.Millisecond, time.Minute} {
		for _, idle := range []time.Duration{0, timeout / 20, time.Hour} {
			synctest.Test(t, func(t *testing.T) {
				client, server := memnet.Pipe(memnet.Options{})
				defer client.Close()
				conn := pool.NewConn(client, client, time.Now())
				w := NewConn(conn, "")
				call := func() ([]byte, error) {
					time.Sleep(idle)
					_, err := w.Send([]byte("PING\r\n"), timeout)
					require.NoError(t, err)
					return w.Receive(timeout)
				}
				for _, delay := range []time.Duration{0, timeout - 1, 0} {
					time.AfterFunc(idle+delay, func() { _, _ = io.WriteString(server, "+PONG\r\n") })
					reply, err := call()
					require.NoError(t, err)
					require.Equal(t, "+PONG\r\n", string(reply))
				}
				sent := time.Now().Add(idle)
				_, err := call()
				require.ErrorIs(t, err, os.ErrDeadlineExceeded)
				require.GreaterOrEqual(t, time.Since(sent), timeout)
				require.LessOrEqual(t, time.Since(sent), timeout+timeout/10)
				require.True(t, conn.Broken())
			})
		}
	}
}

func TestSendReportsTheFateOfAPartialWrite(t *testing.T) {
	const request = "PING\r\n"
	for exact, want := range map[bool]fdengine.Fate{true: fdengine.NotSent, false: fdengine.MaybeExecuted} {
		for at := range len(request) {
			client, server := memnet.Pipe(memnet.Options{})
			client.SetExactWrite(exact)
			client.Out().CutAt(int64(at), memnet.Cut{})
			conn := pool.NewConn(client, client, time.Now())
			w := (&Config{}).Wrap(conn)
			fate, err := w.Send([]byte(request), time.Minute)
			require.Error(t, err)
			require.Equal(t, want, fate, "cut at %d", at)
			require.True(t, conn.Broken())
			require.NoError(t, server.Close())
		}
	}
}
