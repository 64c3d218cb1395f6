package redis

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A client that stops reading while its own write is blocked can deadlock with the server.
func TestLargeRequestsAndRepliesDoNotDeadlock(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s := start(t, testserver.RedisOptions{TLS: true})
	for name, o := range map[string]Options{"plain": {Addr: s.Addr()}, "TLS": {Addr: s.TLSAddr(), TLS: s.TLSConfig()}} {
		c := connect(t, o)
		var wg sync.WaitGroup
		for g := range 4 {
			key, value := fmt.Sprint("k", g), bytes.Repeat([]byte{byte('a' + g)}, 2<<20)
			wg.Go(func() {
				for range sized(1, 2) {
					get := Get(key)
					errs := make([]error, 2)
					if err := c.DoBatch(context.Background(), []*Cmd{Set(key, value), get}, errs); err != nil {
						t.Errorf("%s: %v", name, err)
					}
					if got, err := get.Bytes(); err != nil || !bytes.Equal(got, value) {
						t.Errorf("%s: %s came back with %d bytes, %v", name, key, len(got), err)
					}
				}
			})
		}
		wg.Wait()
		require.EqualValues(t, 1, c.Stats().Pool.Dials, "no timeout")
	}
}
