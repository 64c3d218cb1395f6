package failover

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// caller sends numbered commands on its own key. Each command appends its number to a Redis stream.
// The server gives each execution an entry id, which is the reply and is replicated unchanged. Two
// primaries can generate the same id in the same millisecond, so an execution is identified by its
// id together with its number.
type caller struct {
	key    string
	class  carry.Class
	stream *fdengine.Stream // nil if the order of the commands does not matter
	mu     struct {
		sync.Mutex
		outcomes []outcome
		epoch    int  // number of times that the Stream has been reset after a failure
		broken   bool // a command has failed since the Stream was last reset
		last     time.Time
		gap      time.Duration // longest interval between two successful replies
	}
}

// outcome is the result that the client reported for one command.
type outcome struct {
	settled int // number of completions; must be 1
	epoch   int
	sends   int
	id      string // entry id from the reply; "" if the command failed
	fate    carry.Fate
}

// write is one XADD command of a caller, and its Completion.
type write struct {
	*redis.Cmd
	load  *load
	by    *caller
	n     int
	sends int
	gated int // number of times the Gate was called for this command
	done  func()
}

// DecodeReply implements fdengine.Command.
func (w *write) DecodeReply(r fdengine.Reply) error {
	w.sends = r.Sends
	return w.Cmd.DecodeReply(r)
}

// Complete implements fdengine.Completion.
func (w *write) Complete(_ fdengine.Command, err error) {
	fate := fdengine.FateOf(err)
	if ce := new(fdengine.CallError); errors.As(err, &ce) {
		w.sends = ce.Sends
	}
	id := ""
	if err == nil {
		id, err = w.Text()
	}
	w.load.count(fate, err)
	c, now := w.by, time.Now()
	c.mu.Lock()
	o := &c.mu.outcomes[w.n]
	*o = outcome{settled: o.settled + 1, epoch: o.epoch, sends: w.sends, id: id, fate: fate}
	c.mu.broken = c.mu.broken || err != nil
	if err == nil {
		c.mu.gap = max(c.mu.gap, now.Sub(c.mu.last))
		c.mu.last = now
	}
	c.mu.Unlock()
	w.done()
}

// entry identifies one execution of a command, on any server, by its entry id and command number.
type entry struct {
	id string
	n  int
}

// witness collects every execution of a command from the servers' append-only files and from their
// final data.
type witness struct {
	files []*os.File                // kept open, because a server deletes its files when it becomes a replica
	ran   map[string]map[entry]bool // executions by key
}

// keep opens the current append-only files of the nodes.
func (w *witness) keep(nodes []*testserver.Redis) {
	for _, n := range nodes {
		names, _ := filepath.Glob(filepath.Join(n.Dir(), "appendonlydir", "*incr*"))
		for _, name := range names {
			if f, err := os.Open(name); err == nil {
				w.files = append(w.files, f)
			}
		}
	}
}

// read collects the XADD commands from the append-only files. A server logs a command there before
// it replies.
func (w *witness) read() {
	w.ran = map[string]map[entry]bool{}
	for _, f := range w.files {
		for cmd := range testserver.Commands(f) {
			if len(cmd) >= 5 && strings.EqualFold(cmd[0], "XADD") {
				w.add(cmd[1], cmd[2], cmd[4])
			}
		}
		_ = f.Close()
	}
}

func (w *witness) add(key, id, n string) (e entry) {
	if w.ran[key] == nil {
		w.ran[key] = map[entry]bool{}
	}
	e.id = id
	e.n, _ = strconv.Atoi(n)
	w.ran[key][e] = true
	return e
}

// judge compares the outcomes of c with all executions (ran) and with the entries that are still
// stored (has, oldest first). lost counts the acknowledged commands that are no longer stored.
// Losing a command that ran after the time safe is an error.
func (c *caller) judge(ran map[entry]bool, has []entry, safe time.Time) (lost int, wrongs []error) {
	wrong := func(n int, format string, args ...any) {
		if len(wrongs) < 5 {
			wrongs = append(wrongs, fmt.Errorf("%s#%d %+v: %s", c.key, n, c.mu.outcomes[n], fmt.Sprintf(format, args...)))
		}
	}
	runs := make([]int, len(c.mu.outcomes))
	for e := range ran {
		runs[e.n]++
	}
	kept := map[entry]bool{}
	for _, e := range has {
		kept[e] = true
	}
	gap := -1
	for n, o := range c.mu.outcomes {
		most := 1
		if c.class == carry.Replay {
			most = o.sends
		}
		answer := entry{o.id, n}
		switch {
		case o.settled != 1:
			wrong(n, "was settled %d times", o.settled)
		case o.id != "" && !ran[answer]:
			wrong(n, "has a reply that no server gave to this command")
		case o.id == "" && o.fate != carry.MaybeExecuted && runs[n] > 0, runs[n] > most:
			wrong(n, "ran %d times", runs[n])
		case o.id != "" && !kept[answer]:
			lost++
			if timeOf(o.id).After(safe) {
				wrong(n, "was given to a server that was not the primary any more")
			}
		}
		if gap >= 0 && c.mu.outcomes[gap].epoch != o.epoch {
			gap = -1
		}
		if c.stream != nil && runs[n] > 0 && gap >= 0 {
			wrong(n, "ran behind %d %+v", gap, c.mu.outcomes[gap])
		} else if runs[n] == 0 && gap < 0 && o.fate != carry.Answered { // later commands may run after one that got an error reply, because they were already in flight
			gap = n
		}
	}
	if c.stream != nil && (!ordered(has, 1) || !ordered(has, -1)) {
		wrongs = append(wrongs, fmt.Errorf("%s: ran out of order", c.key))
	}
	return lost, wrongs
}

// ordered reports whether the first execution of each number came after the first executions of all
// lower numbers. With direction -1 it compares the last executions instead.
func ordered(has []entry, direction int) bool {
	has = slices.Clone(has)
	if direction < 0 {
		slices.Reverse(has)
	}
	seen, last := map[int]bool{}, -1
	for i, e := range has {
		if seen[e.n] {
			continue
		}
		if i > 0 && (e.n-last)*direction < 0 {
			return false
		}
		seen[e.n], last = true, e.n
	}
	return true
}

// timeOf returns the timestamp in a stream entry id, which is when the server ran the command.
func timeOf(id string) time.Time {
	ms, _, _ := strings.Cut(id, "-")
	n, _ := strconv.ParseInt(ms, 10, 64)
	return time.UnixMilli(n)
}
