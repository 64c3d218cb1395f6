package redis

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// During an outage, callers that queue for a dedicated connection must all fail after MaxOutage.
// Their waits must not add up.
func TestMaxOutageBoundsQueuedDedicatedCalls(t *testing.T) {
	o := Options{Blocking: 1, Lent: 1, DialFunc: func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }}
	o.Engine.MaxOutage = 100 * time.Millisecond
	bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
		began := time.Now()
		var all sync.WaitGroup
		check := func(err error) {
			assert.ErrorIs(t, err, fdengine.ErrUnavailable)
			assert.ErrorIs(t, err, syscall.ECONNREFUSED)
		}
		for range 5 {
			all.Go(func() { check(r.Blocking(bg, split("BLPOP k 0"))) })
			all.Go(func() { check(r.Watch(bg, func(*Conn) error { return nil }, "k")) })
		}
		all.Wait()
		require.Equal(t, o.Engine.MaxOutage, time.Since(began))
	})
}

// If an error returned by the script were mistaken for a refusal by the server, the script would
// run twice.
func TestBlockingDoesNotRetryAScriptThatImitatesARefusal(t *testing.T) {
	topologyTest(t)
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c := clientFactory(t, New, Options{Addrs: []string{s.Addr()}})()
	err := c.Blocking(bg, NewCmd("EVAL", "if redis.call('INCR', KEYS[1]) == 1 then return {err='TRYAGAIN later'} end", 1, "n"))
	require.Equal(t, "1", s.Text("GET", "n"))
	require.Equal(t, "TRYAGAIN", codeOf(err))
}
