// Package partcount lets a fault test assert that jobsub really sent its batches in several parts.
package partcount

import (
	"bytes"
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

// Counter watches requests for batches of several parts.
type Counter struct {
	sync.Mutex
	marks []byte // R for each producer script, followed by F unless it is its batch's first part
}

// Filter is a relay.Filter for requests. It avoids package regexp, which is very slow under the race detector.
func (c *Counter) Filter(_ context.Context, data []byte) []byte {
	c.Lock()
	defer c.Unlock()
	for i, piece := range bytes.Split(data, []byte("replicate_commands()\nlocal key, lane")) {
		if i > 0 {
			c.marks = append(c.marks, 'R')
		}
		for range bytes.Count(piece, []byte("last ~= start")) {
			c.marks = append(c.marks, 'F')
		}
	}
	return data
}

// Require fails the test if fewer than least batches had several parts.
func (c *Counter) Require(t *testing.T, least int) {
	c.Lock()
	defer c.Unlock()
	n := bytes.Count(c.marks, []byte("RRF"))
	t.Log(n, "batches had several parts")
	require.GreaterOrEqual(t, n, least, "too few batches had several parts")
}

// Exceeds reports whether a batch had more than that many parts.
func (c *Counter) Exceeds(parts int) bool {
	c.Lock()
	defer c.Unlock()
	return bytes.Contains(c.marks, bytes.Repeat([]byte("RF"), parts))
}

// Expect returns the address of a relay to addr. The test fails at cleanup if fewer than least
// batches of several parts have passed through the relay.
func Expect(t *testing.T, addr string, least int) string {
	var c Counter
	t.Cleanup(func() { c.Require(t, least) })
	return relay.Start(t, addr, relay.Options{OnLink: func(l *relay.Link) { l.SetFilter(relay.Requests, c.Filter) }}).Addr()
}
