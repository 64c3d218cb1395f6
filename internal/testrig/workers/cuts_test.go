package workers

import (
	"context"
	"sync"
	"testing"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

// cutter closes a relayed connection in place of forwarding a reply. It is safe for concurrent use.
type cutter struct {
	mu struct {
		sync.Mutex
		due  func() bool // asked before each read of replies is forwarded; nil means never
		cuts int
	}
}

// relayTo starts a relay whose connections c cuts.
func (c *cutter) relayTo(tb testing.TB, addr string) *relay.Relay {
	return relay.Start(tb, addr, relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		cut := false
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if !cut && len(data) > 0 && c.shouldCut() {
				cut = true
				l.Cut()
			}
			if cut {
				return nil
			}
			return data
		})
	}})
}

// cutWhen installs the condition that setUp returns. No reply is judged in between.
func (c *cutter) cutWhen(setUp func() (due func() bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.due = setUp()
}

func (c *cutter) shouldCut() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.due == nil || !c.mu.due() {
		return false
	}
	c.mu.cuts++
	return true
}

func (c *cutter) cuts() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.cuts
}
