package beanstalkd

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// A put's timeout is shorter than the pause after a refusal, so the put never gets that refusal as its error.
func TestEqualsLeavesAServerThatRefusesUntilTheTimeout(t *testing.T) {
	bubble(t, replyTo("put", "OUT_OF_MEMORY\r\n", nil), func(t *testing.T, full *fake) {
		healthy := &fake{net: new(memnet.Network)}
		l, err := healthy.net.Listen("server:1")
		require.NoError(t, err)
		healthy.Serve(l)
		defer healthy.Wait()
		defer l.Close()

		first, second := full.client(t, nil), healthy.client(t, nil)
		defer end(t, first)
		defer end(t, second)
		group, err := cluster.NewEquals(Recognise, first, second)
		require.NoError(t, err)

		for range 3 {
			at, err := group.Do(bg, &Put{Body: []byte("job"), Timeout: 300 * time.Millisecond})
			require.NoError(t, err)
			require.Same(t, second, at)
		}
		require.Equal(t, 3, healthy.stored("job"))
		require.Len(t, full.lines(0), 1)
	})
}
