package fdengine_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// onSocket returns an engine that connects to addr over TCP and is closed when the test finishes.
func onSocket(t *testing.T, addr string) *fdengine.Engine {
	l := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	})
	e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: l})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, e.Close())
		<-e.Done()
		l.Close()
	})
	return e
}

// After a TCP reset, a NoRetry command that the kernel accepted completely must not be resent. All
// other commands must be sent on the next connection.
func TestSocketResetResendsOnlyUnwritten(t *testing.T) {
	s, addr, err := scripted.ListenTCP(scripted.Options{})
	require.NoError(t, err)
	defer s.Close()
	e := onSocket(t, addr)
	require.NoError(t, e.Do(bg, scripted.Echo("warm")))
	s.FreezeReads(true)
	o, cs := &outcomes{}, echoes("big", 16, carry.NoRetry)
	value := strings.Repeat("x", 1<<20)
	for _, c := range cs {
		c.Args = []string{value}
	}
	submitAll(t, e, o, cs...)
	require.Eventually(t, func() bool { n := e.Stats().QueueCommands; return n > 0 && n < 16 }, 20*time.Second, 10*time.Millisecond)
	s.ResetConns()
	s.FreezeReads(false)
	require.NoError(t, e.Do(bg, scripted.Echo("last")))
	require.Eventually(t, func() bool { return o.count() == 16 }, 20*time.Second, 10*time.Millisecond)
	inDoubt := 0
	for _, c := range cs {
		if err, _ := o.of(c); err != nil {
			inDoubt++
			failsAs(t, err, carry.MaybeExecuted)
			require.NotContains(t, s.ConnTokens(1), c.Token)
		}
	}
	require.Positive(t, inDoubt)
	require.Len(t, s.ConnTokens(1), 16-inDoubt+1)
}

func TestLargeReplyBufferIsReleased(t *testing.T) {
	const size = 10 << 20
	s, addr, err := scripted.ListenTCP(script{"big": always(scripted.Reply(string(scripted.AppendBulk(nil, strings.Repeat("x", size)))))}.options())
	require.NoError(t, err)
	defer s.Close()
	e := onSocket(t, addr)
	require.NoError(t, e.Do(bg, scripted.Echo("warm")))
	before := heap()
	require.NoError(t, e.Do(bg, scripted.Echo("big")))
	for _, c := range echoes("small", 100, carry.NoRetry) {
		require.NoError(t, e.Do(bg, c))
	}
	require.Less(t, heap(), before+4<<20)
	require.Zero(t, e.Stats().Cuts)
}
