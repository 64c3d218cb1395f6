package beanstalkd

import (
	"context"
	"net"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

type errorChannel chan error

func (c errorChannel) Complete(_ fdengine.Command, err error) { c <- err }

// A tube's name is not read after the call that took it, because a string can alias a reused buffer.
func TestTubeNamesMayBeOverwrittenAfterTheCall(t *testing.T) {
	addr, ctx := testserver.StartBeanstalkd(t).Addr(), t.Context()
	first, second := []byte("first"), []byte("second")
	alias := func(b []byte) string { return unsafe.String(&b[0], len(b)) }
	overwritten := make(chan struct{})
	c := realClient(t, addr, func(o *Options) {
		o.ManyTubes = true
		o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			<-overwritten
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	})
	consumer := realConsumer(t, addr, nil, alias(first))
	_, err := consumer.Watch(ctx, alias(second))
	require.NoError(t, err)
	done, peek := make(errorChannel, 1), PeekReady(alias(first))
	require.NoError(t, c.Submit(ctx, &Put{Tube: alias(first), Body: []byte("job")}, done))
	copy(first, "other")
	copy(second, "others")
	close(overwritten)
	require.NoError(t, <-done)
	require.NoError(t, c.Do(ctx, peek))
	require.Equal(t, []string{"first", "second"}, consumer.Watched())
}
