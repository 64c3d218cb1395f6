package vconn

import (
	"log/slog"
	"sync"
	"time"
)

// dropLogInterval is the least time between two log lines about dropped commands.
const dropLogInterval = 5 * time.Second

// dropLog adds up the dropped commands that have not been logged yet.
type dropLog struct {
	mu struct {
		sync.Mutex
		commands, clients int
		pause             *time.Timer // not nil during the interval after a line
	}
}

// noteDropped counts and logs the commands that are given up because their client has left: the
// given number, and those that still wait in the input queue. err is what has stopped the worker.
func (w *worker) noteDropped(err error, commands int) {
	w.mu.Lock()
	left := !w.mu.leftAt.IsZero()
	queued := w.mu.in.Chunks()
	if !left || w.peer.Probe || w.ctx.Err() == nil && !dueToOutage(err) {
		w.mu.Unlock()
		return
	}
	for _, chunk := range queued {
		commands += countRequests(chunk)
	}
	w.mu.Unlock()

	if commands > 0 {
		w.counters.dropped.Add(uint64(commands))
		w.dialer.logDropped(commands)
	}
}

// countRequests leaves out blocking commands, which a server also ends when their client leaves.
func countRequests(data []byte) (n int) {
	for r := range requests(data) {
		if !r.Blocks {
			n++
		}
	}
	return n
}

func (d *Dialer) logDropped(commands int) {
	l := &d.drops
	l.mu.Lock()
	l.mu.commands += commands
	l.mu.clients++
	due := l.mu.pause == nil
	l.mu.Unlock()
	if due {
		d.flushDropped()
	}
}

// flushDropped logs what has not been logged yet, and starts the interval if there was anything.
func (d *Dialer) flushDropped() {
	l := &d.drops
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.pause != nil {
		l.mu.pause.Stop()
		l.mu.pause = nil
	}
	if l.mu.clients == 0 {
		return
	}

	d.Options.Engine.Logger.Log(slog.LevelWarn,
		"dropped the commands of clients that left during an outage or failover; those already sent may have run",
		"commands", l.mu.commands, "clients", l.mu.clients)
	l.mu.commands, l.mu.clients = 0, 0
	l.mu.pause = time.AfterFunc(dropLogInterval, d.flushDropped)
}
