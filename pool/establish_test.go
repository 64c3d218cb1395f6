package pool

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// cancelingConn calls cancel when its deadline is set, which is the last I/O of a dial.
type cancelingConn struct {
	net.Conn
	cancel func()
}

func (c cancelingConn) SetDeadline(time.Time) error { c.cancel(); return nil }

// A cancel closes the socket of a dial, so that dial must fail even if all its hooks have succeeded.
// Through Lease, this shows only if the caller's goroutine does not run during the whole dial.
func TestDialThatIsCanceledLastFails(t *testing.T) {
	a := new(attempt)
	a.ctx, a.cancel = context.WithCancelCause(t.Context())
	a.progress.Store(new(progress))

	p, err := New(Options{Addr: "a.test:1", DialFunc: func(context.Context, string, string) (net.Conn, error) {
		client, _ := net.Pipe()
		return cancelingConn{client, func() { a.cancel(ErrDialTimeout) }}, nil
	}})
	require.NoError(t, err)
	defer p.Close()

	p.establish(a)
	require.ErrorIs(t, a.err, ErrDialTimeout)
}
