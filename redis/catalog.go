package redis

import (
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/command"
)

const (
	maxCatalog = 1024 // names in a catalog
	maxName    = 128  // bytes of a name that is looked up

	describedFor = time.Minute // until a description, or a denial, is refreshed
	missingFor   = time.Second // until a missing command is looked up again: a module may be loaded
)

// catalog caches the server's descriptions of commands that the table lacks. The zero value is
// ready. Reading takes no lock.
type catalog struct {
	mu     sync.Mutex // serializes writers
	byName atomic.Pointer[map[string]*description]
}

// description is the result of one lookup.
type description struct {
	entry   *entry            // nil: there is none
	subs    map[string]*entry // by the name of the subcommand
	expires time.Time
	pending atomic.Bool // a background lookup is under way
}

func (c *catalog) get(name []byte) *description {
	if m := c.byName.Load(); m != nil {
		return (*m)[string(name)]
	}
	return nil
}

// put stores d, unless that would replace another description than old. A full catalog drops the
// names that are not commands first, so that misspelled ones do not evict the others.
func (c *catalog) put(name string, old, d *description) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := map[string]*description{}
	if m := c.byName.Load(); m != nil {
		next = maps.Clone(*m)
	}
	if next[name] != nil && next[name] != old {
		return false
	}
	if delete(next, name); len(next) >= maxCatalog {
		maps.DeleteFunc(next, func(_ string, d *description) bool { return d.entry == nil })
		maps.DeleteFunc(next, func(string, *description) bool { return len(next) >= maxCatalog })
	}
	next[name] = d
	c.byName.Store(&next)
	return true
}

// newDescription converts a parsed COMMAND INFO reply.
func newDescription(infos []command.Info) *description {
	if len(infos) == 0 {
		return &description{expires: time.Now().Add(missingFor)}
	}
	d := &description{expires: time.Now().Add(describedFor), entry: learnedEntry(&infos[0]), subs: map[string]*entry{}}
	for _, info := range infos[1:] {
		_, sub, _ := strings.Cut(info.Name, "|")
		d.subs[sub] = learnedEntry(&info)
	}
	return d
}

// learnedEntry uses the table for a renamed command, which servers report under its original name.
func learnedEntry(info *command.Info) *entry {
	builtin := table[info.Name]
	if builtin == nil {
		return newEntry(info)
	}
	e := *builtin
	e.known, e.cached = false, false
	if e.variant != nil {
		e.variant = new(*e.variant)
		e.variant.known = false
	}
	return &e
}

// entryFor returns the entry for these arguments, or the cautious one if d has none.
func (d *description) entryFor(a *args) *entry {
	e := d.entry
	if e != nil && (e.subs || len(d.subs) > 0) && a.count() > 1 {
		var room [maxName]byte
		e = d.subs[string(appendUpper(room[:0], a.bytes(1)))]
	}
	if e == nil {
		e, _ = lookup(a)
	}
	return e.with(a)
}
