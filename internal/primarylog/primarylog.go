// Package primarylog logs the changes of a client's primary. Clients that share a pool.Logger and a
// name, such as those of a proxy, report each change once between them.
package primarylog

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Logger is a *pool.Logger.
type Logger interface {
	comparable
	Log(level slog.Level, msg string, args ...any)
	hasHistory
}

// hasHistory is implemented by the types that embed History.
type hasHistory interface{ history() *History }

// New returns a function to call with the address of the primary of one client or shard. That logs
// a line if the address differs from the previous one, and is safe for concurrent use. log may be
// nil, and the client's name empty.
func New[L Logger](log L, client string) func(addr string) {
	var none L
	if log == none {
		return func(string) {}
	}
	var last atomic.Pointer[string]
	return func(addr string) {
		old := last.Swap(&addr)
		if old == nil || *old == addr {
			return
		}
		attrs := []any{"server", addr, "in place of", *old}
		if client != "" {
			attrs = append(attrs, "client", client)
		}
		isNew := log.history().add(change{client, *old, addr})
		if isNew {
			log.Log(slog.LevelInfo, "the primary has changed", attrs...)
		}
	}
}

// Logged reports whether h has this change of primary.
func Logged(h *History, client, from, to string) bool {
	h.recent.Lock()
	defer h.recent.Unlock()
	return h.hasLocked(change{client, from, to})
}

// keepFor is how long a change is remembered. It exceeds the intervals at which clients poll.
const keepFor = time.Minute

type change struct{ client, from, to string }

type entry struct {
	change
	at time.Time
}

func (e entry) expired() bool { return time.Since(e.at) > keepFor }

// History holds the changes that were logged recently. It is embedded in pool.Logger.
type History struct {
	recent struct {
		sync.Mutex
		entries []entry
	}
}

func (h *History) history() *History { return h }

// add records c, and reports whether it is new.
func (h *History) add(c change) bool {
	h.recent.Lock()
	defer h.recent.Unlock()
	if h.hasLocked(c) {
		return false
	}
	h.recent.entries = slices.DeleteFunc(h.recent.entries, func(e entry) bool {
		reversed := e.client == c.client && e.from == c.to // so e can happen again
		return reversed || e.expired()
	})
	h.recent.entries = append(h.recent.entries, entry{c, time.Now()})
	return true
}

func (h *History) hasLocked(c change) bool {
	return slices.ContainsFunc(h.recent.entries, func(e entry) bool { return e.change == c && !e.expired() })
}
