package command

import (
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

const (
	maxCatalog = 1024 // maximum number of command names in a Catalog
	MaxName    = 128  // maximum length in bytes of a command name that is looked up on the server

	DescribedFor = time.Minute // how long a reply to COMMAND INFO, or its denial, is cached
	missingFor   = time.Second // how long "no such command" is cached; short, as a module may add the command
)

// Catalog caches the server's descriptions of commands that the built-in table lacks. The zero
// value is ready. Reading takes no lock.
type Catalog struct {
	mu     sync.Mutex // serializes writers
	byName atomic.Pointer[map[string]*Description]
	warned [len(unreported)]atomic.Bool
}

// FirstWarning reports true once for each u, so that a client warns only once about a command.
func (c *Catalog) FirstWarning(u *Unreported) bool {
	for i := range unreported {
		if u == &unreported[i] {
			return !c.warned[i].Load() && !c.warned[i].Swap(true)
		}
	}
	return false
}

// Description is the cached result of looking up one command with COMMAND INFO.
type Description struct {
	Entry   *Entry            // nil: the server gave no description
	Subs    map[string]*Entry // by the name of the subcommand
	Expires time.Time
	Pending atomic.Bool // a background lookup is under way
}

// Get returns the description for an upper-case command name, or nil.
func (c *Catalog) Get(name []byte) *Description {
	if m := c.byName.Load(); m != nil {
		return (*m)[string(name)]
	}
	return nil
}

// Put stores d and reports true, unless name already has a description other than old. A full
// catalog first evicts the names that the server did not describe, so that misspelled names do not
// evict real commands.
func (c *Catalog) Put(name string, old, d *Description) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := map[string]*Description{}
	if m := c.byName.Load(); m != nil {
		next = maps.Clone(*m)
	}
	if next[name] != nil && next[name] != old {
		return false
	}
	delete(next, name)
	if len(next) >= maxCatalog {
		maps.DeleteFunc(next, func(_ string, d *Description) bool { return d.Entry == nil })
		maps.DeleteFunc(next, func(string, *Description) bool { return len(next) >= maxCatalog })
	}
	next[name] = d
	c.byName.Store(&next)
	return true
}

// NewDescription converts a parsed COMMAND INFO reply.
func NewDescription(infos []Info) *Description {
	if len(infos) == 0 {
		return &Description{Expires: time.Now().Add(missingFor)}
	}
	d := &Description{Expires: time.Now().Add(DescribedFor), Entry: learnedEntry(&infos[0]), Subs: map[string]*Entry{}}
	for _, info := range infos[1:] {
		_, sub, _ := strings.Cut(info.Name, "|")
		d.Subs[sub] = learnedEntry(&info)
	}
	return d
}

// learnedEntry returns the entry for a command that the server described. Servers report a renamed
// command under its original name, so such a command gets a copy of the built-in entry.
func learnedEntry(info *Info) *Entry {
	builtin := Entries[info.Name]
	if builtin == nil {
		e := newEntry(info)
		if e.Class == carry.Replay {
			e.classifyModuleRead()
		}
		return e
	}
	e := *builtin
	e.Known = false
	e.Plain = false
	e.Cacheable = false
	if e.variant != nil {
		e.variant = new(*e.variant)
		e.variant.Known, e.variant.Plain = false, false
	}
	return &e
}

// EntryFor returns the entry for these arguments. If d has none, it falls back to [Lookup].
func (d *Description) EntryFor(a *Args) *Entry {
	e := d.Entry
	if e != nil && (e.Container || len(d.Subs) > 0) && a.Count() > 1 {
		var room [MaxName]byte
		e = d.Subs[string(AppendUpper(room[:0], a.At(1)))]
	}
	if e == nil {
		e, _ = Lookup(a)
	}
	return e.With(a)
}
