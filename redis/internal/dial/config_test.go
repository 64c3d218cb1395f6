package dial

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

func TestCanceledAskDoesNotReadResult(t *testing.T) {
	withServer(t, redis7Reply, func(t *testing.T, c Config) {
		ctx, cancel := context.WithCancel(t.Context())
		returned, ended := make(chan struct{}), make(chan struct{})
		got, err := Ask(ctx, c, "server", func(to *int) []Step {
			return []Step{{Name: "PING", Read: func([]byte) error {
				defer close(ended)
				cancel()
				for {
					*to++ // a data race if Ask reads the result after cancellation
					select {
					case <-returned:
						return nil
					default:
					}
				}
			}}}
		})
		close(returned)
		<-ended
		require.ErrorIs(t, err, context.Canceled)
		require.Zero(t, got)
	})
}

// Checks that apply only to the server that holds a role, such as CheckMember, are skipped for a
// query to a fixed address.
func TestAtSkipsRoleChecks(t *testing.T) {
	withServer(t, redis7Reply, func(t *testing.T, c Config) {
		c.Handshake.CheckMember = func(_ *Conn, id string) error {
			require.Equal(t, "OK", id)
			return pool.ErrForeign
		}
		p, err := pool.New(c.PoolOptions())
		require.NoError(t, err)
		defer p.Close()
		_, err = p.Lease(t.Context())
		require.ErrorIs(t, err, pool.ErrForeign)
		c.Verify = []Step{{Name: "ROLE", Read: func([]byte) error { return pool.ErrForeign }}}
		require.NoError(t, connect(t.Context(), c))
	})
}

type inspected []string

func (i *inspected) Inspect(_ *pool.Conn, frame []byte) { *i = append(*i, string(frame)) }

func TestWrappedConnShowsErrorsToInspector(t *testing.T) {
	client, server := memnet.Pipe(memnet.Options{})
	var seen inspected
	lease := pool.NewConn(client, client, time.Time{})
	lease.Unread = []byte("-A\r\n*1\r\n-data\r\n+QUEUED\r\n>1\r\n+push\r\n*2\r\n:1\r\n-B\r\n")
	w := (&Config{Inspector: &seen, MaxReply: 100}).Wrap(lease)
	require.Nil(t, lease.Unread)
	for range 5 {
		_, _, err := w.Frame()
		require.NoError(t, err)
	}
	require.Equal(t, inspected{"-A\r\n", "-B\r\n"}, seen, "an array holds errors only if it answers EXEC")
	_, err := server.Write([]byte("$1000\r\n"))
	require.NoError(t, err)
	_, _, err = w.Frame()
	require.ErrorIs(t, err, fdengine.ErrTooLarge)
}
