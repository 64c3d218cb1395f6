package beanstalkd

import (
	"context"
	"net"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// withPausedJob runs f with a reserved job. The client does not read the job's connection for the
// next minute, as if its process were paused.
func withPausedJob(t *testing.T, f func(t *testing.T, j *Job, server *memnet.Conn)) {
	bubble(t, replyTo("delete", "DELETED\r\n", oneJob), func(t *testing.T, s *fake) {
		var client, server *memnet.Conn
		var paused *memnet.Pausable
		s.captureConns(&client, &server)
		o := s.options()
		o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			_, err := s.net.Dial(ctx, network, addr)
			paused = &memnet.Pausable{Conn: client}
			return paused, err
		}
		c, err := NewConsumer(o)
		require.NoError(t, err)
		defer end(t, c)
		j, err := c.Reserve(bg)
		require.NoError(t, err)
		synctest.Wait()
		paused.Pause(time.Minute)
		f(t, j, server)
	})
}

func TestConsumerReadsReplyThatArrivedInPause(t *testing.T) {
	withPausedJob(t, func(t *testing.T, j *Job, _ *memnet.Conn) { require.NoError(t, j.Delete(bg)) })
}

func TestConsumerSendsNothingAfterCloseInPause(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}
	withPausedJob(t, func(t *testing.T, j *Job, server *memnet.Conn) {
		require.NoError(t, server.CloseWrite())
		time.Sleep(59 * time.Second)
		require.Equal(t, carry.NotSent, fdengine.FateOf(j.Delete(bg)))
	})
}
