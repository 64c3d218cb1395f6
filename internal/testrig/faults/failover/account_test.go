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

// caller is a row of commands on a key of its own: each adds its number to a stream of the server. The server gives each
// run of a command an id, which is the reply, and which replicas take over. Two primaries that run commands in the same
// millisecond give the same ids, so a run is identified by its id together with its number.
type caller struct {
	key    string
	class  carry.Class
	stream *fdengine.Stream // nil: order does not matter
	mu     struct {
		sync.Mutex
		told   []outcome
		epoch  int  // of the Stream: begins after a gap
		broken bool // there was one
		last   time.Time
		gap    time.Duration // the longest between two answers
	}
}

// outcome is what one command was told.
type outcome struct {
	settled int // how often: once
	epoch   int
	sends   int
	id      string // in the answer; "" when there was none
	fate    carry.Fate
}

// write is one command.
type write struct {
	*redis.Cmd
	load  *load
	by    *caller
	n     int
	sends int
	gated int // how often a Gate saw it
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
	o := &c.mu.told[w.n]
	*o = outcome{settled: o.settled + 1, epoch: o.epoch, sends: w.sends, id: id, fate: fate}
	if c.mu.broken = c.mu.broken || err != nil; err == nil {
		c.mu.gap = max(c.mu.gap, now.Sub(c.mu.last))
		c.mu.last = now
	}
	c.mu.Unlock()
	w.done()
}

// entry is one run: which server has it does not matter.
type entry struct {
	id string
	n  int
}

// witness is what the servers say: all runs there ever were, from their append-only files, and what is there at the end.
type witness struct {
	files []*os.File                // open, since a server that follows another one removes its own
	ran   map[string]map[entry]bool // by key
}

// keep opens the files that the servers append to now.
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

// read reads the files. A server writes there before it answers.
func (w *witness) read() {
	w.ran = map[string]map[entry]bool{}
	for _, f := range w.files {
		for cmd := range testserver.Commands(f) {
			if len(cmd) == 5 && strings.EqualFold(cmd[0], "XADD") {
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

// judge holds what c was told against what ran and what is there, oldest first. lost are those that a server had
// acknowledged, had run, and does not have any more; nothing may be lost after safe.
func (c *caller) judge(ran map[entry]bool, has []entry, safe time.Time) (lost int, wrongs []error) {
	wrong := func(n int, format string, args ...any) {
		if len(wrongs) < 5 {
			wrongs = append(wrongs, fmt.Errorf("%s#%d %+v: %s", c.key, n, c.mu.told[n], fmt.Sprintf(format, args...)))
		}
	}
	runs := make([]int, len(c.mu.told))
	for e := range ran {
		runs[e.n]++
	}
	kept := map[entry]bool{}
	for _, e := range has {
		kept[e] = true
	}
	gap := -1
	for n, o := range c.mu.told {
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
			if lost++; timeOf(o.id).After(safe) {
				wrong(n, "was given to a server that was not the primary any more")
			}
		}
		if gap >= 0 && c.mu.told[gap].epoch != o.epoch {
			gap = -1
		}
		if c.stream != nil && runs[n] > 0 && gap >= 0 {
			wrong(n, "ran behind %d %+v", gap, c.mu.told[gap])
		} else if runs[n] == 0 && gap < 0 && o.fate != carry.Answered { // what was on its way behind a refusal may run
			gap = n
		}
	}
	if c.stream != nil && (!ordered(has, 1) || !ordered(has, -1)) {
		wrongs = append(wrongs, fmt.Errorf("%s: ran out of order", c.key))
	}
	return lost, wrongs
}

// ordered says whether the first run of each number (or with -1 the last) came after those of all lower ones.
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

// timeOf is when a server ran what it gave that id.
func timeOf(id string) time.Time {
	ms, _, _ := strings.Cut(id, "-")
	n, _ := strconv.ParseInt(ms, 10, 64)
	return time.UnixMilli(n)
}
