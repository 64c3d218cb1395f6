package queueset

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The events of the ledger.
const (
	acked   = "acked"
	unsent  = "unsent" // Enqueue says that the job is not stored
	failed  = "failed" // Enqueue has returned another error
	started = "started"
	done    = "done"
	wrong   = "wrong" // a child has seen a broken promise
)

// history is what the children have written about one job.
type history struct {
	id, queue, kind string
	added           time.Time
	events          map[string]int
	note            string // the last one
	canceled        bool   // by the test, so it need not run
}

// ledger is the file to which the children append, and what the test has read of it.
type ledger struct {
	t              *testing.T
	writer, reader *os.File
	unread         []byte // an incomplete line
	jobs           map[string]*history
	events         map[string]int
}

func newLedger(t *testing.T) *ledger {
	path := filepath.Join(t.TempDir(), "ledger")
	writer, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(t, err)
	reader, err := os.Open(path)
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = writer.Close(), reader.Close() })
	return &ledger{t: t, writer: writer, reader: reader, jobs: map[string]*history{}, events: map[string]int{}}
}

// update reads the new events.
func (l *ledger) update() {
	more, err := io.ReadAll(l.reader)
	require.NoError(l.t, err)
	l.unread = append(l.unread, more...)
	whole := bytes.LastIndexByte(l.unread, '\n') + 1

	for line := range bytes.Lines(l.unread[:whole]) {
		l.enter(string(line))
	}
	l.unread = l.unread[whole:]
}

func (l *ledger) enter(line string) {
	var event, id, queue, kind, note string
	var added int64
	_, err := fmt.Sscanf(line, "%s %q %q %q %d %q", &event, &id, &queue, &kind, &added, &note)
	require.NoError(l.t, err, line)
	require.NotEqual(l.t, wrong, event, line)

	job := l.jobs[id]
	if job == nil {
		job = &history{id: id, queue: queue, kind: kind, added: time.Unix(0, added), events: map[string]int{}}
		l.jobs[id] = job
	}
	job.events[event]++
	l.events[event]++
	if note != "" {
		job.note = note
	}
}

// countSince returns, by queue, how many of the jobs added after that time have all the events.
func (l *ledger) countSince(since time.Time, events ...string) map[string]int {
	counts := map[string]int{}
jobs:
	for _, job := range l.jobs {
		for _, event := range events {
			if job.events[event] == 0 {
				continue jobs
			}
		}
		if job.added.After(since) {
			counts[job.queue]++
		}
	}
	return counts
}

// unfinished returns an acknowledged job that should succeed and has not, or nil.
func (l *ledger) unfinished() *history {
	for _, job := range l.jobs {
		if job.events[acked] > 0 && job.events[done] == 0 && job.kind != rejected && !job.canceled {
			return job
		}
	}
	return nil
}
