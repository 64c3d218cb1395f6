package command

import (
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/fdengine"
)

// A read is idempotent only while its data is unchanged. In the pipeline GET k; SET k 0, a GET that
// is resent after the SET has run returns the new value. Such a read is called exposed, and is not
// replayed after a lost connection. Package inorder handles resends after refusals.

// footprint is the kind of state that a command reads or changes.
type footprint uint8

const (
	noState    footprint = iota
	ownKeys              // the command reads or changes only the keys named in its arguments
	anyKeys              // the command may read or change any key
	channel              // the command affects the subscribers of the channel that it publishes to
	groupState           // the subcommand touches server state of its parent command, as CONFIG GET does
)

// IsRead reports whether the command is idempotent and changes nothing.
func (e *Entry) IsRead() bool {
	return e.Class == fdengine.Replay && !e.Writes && e.Word != "SCRIPT|LOAD"
}

func (e *Entry) footprint() footprint {
	switch {
	case e.Script, e.Guessed(), e.Word == "SORT", e.Word == "SORT_RO", e.Word == "INFO":
		return anyKeys
	case e.Word == "PUBLISH", e.Word == "SPUBLISH":
		return channel
	case len(e.specs) > 0:
		return ownKeys
	case e.Keyspace, !e.Known:
		return anyKeys
	case strings.Contains(e.Word, "|"):
		return groupState
	}
	return noState
}

// Footprints collects the state that some commands read or change.
type Footprints struct {
	sharded bool
	byName  map[uint64]use // access to each key, channel or parent command (such as CONFIG), by its hash
	data    use            // whether any recorded command reads or changes a key
	unknown use            // strongest access by recorded commands that may touch any key
}

// NewFootprints returns an empty collection. If sharded is set, each command is assumed to touch
// only the keys that it names, as a cluster requires. Otherwise a script or an unknown command may
// touch any key.
func NewFootprints(sharded bool) Footprints {
	return Footprints{sharded: sharded, byName: map[uint64]use{}}
}

// use says whether some state is unused, read or changed. A greater value is a stronger access.
type use uint8

const (
	unused use = iota
	read
	changed
)

func (u use) conflicts(other use) bool { return max(u, other) == changed && min(u, other) != unused }

func (e *Entry) use() use {
	if e.IsRead() {
		return read
	}
	return changed
}

func (s *Footprints) of(e *Entry) footprint {
	f := e.footprint()
	if f == anyKeys && s.sharded {
		return ownKeys
	}
	return f
}

// eachName yields a hash for each piece of state that a command touches. Depending on f, that is
// each of its keys, its channel, or its container command, such as CONFIG.
func eachName(e *Entry, a *Args, f footprint, yield func(uint64)) {
	switch f {
	case ownKeys:
		e.EachKey(a, false, func(key []byte) bool { yield(xxhash.Sum64(key)); return true })
	case channel:
		name, _ := e.FirstKey(a)
		yield(xxhash.Sum64(name) + 1)
	case groupState:
		container, _, _ := strings.Cut(e.Word, "|")
		yield(^xxhash.Sum64String(container))
	}
}

// Add records a command.
func (s *Footprints) Add(e *Entry, a *Args) {
	f, u := s.of(e), e.use()
	if f == anyKeys {
		s.unknown = max(s.unknown, u)
	}
	if f == anyKeys || f == ownKeys {
		s.data = max(s.data, u)
	}
	eachName(e, a, f, func(name uint64) { s.byName[name] = max(s.byName[name], u) })
}

// Exposes reports whether a command is a read that a later command of its pipeline may affect. Call
// it for each command of the pipeline, from last to first.
func (s *Footprints) Exposes(e *Entry, a *Args) bool {
	if e.IsRead() {
		return s.Conflicts(e, a)
	}
	s.Add(e, a)
	return false
}

// Len returns the number of distinct keys and other names in the collection.
func (s *Footprints) Len() int { return len(s.byName) }

// Reset empties the collection and keeps its memory.
func (s *Footprints) Reset() {
	clear(s.byName)
	s.data, s.unknown = unused, unused
}

// Conflicts reports whether the order of a command and a recorded one matters: they touch the same
// state, and one of them changes it.
func (s *Footprints) Conflicts(e *Entry, a *Args) (found bool) {
	f, u := s.of(e), e.use()
	if f == anyKeys && s.data.conflicts(u) || f == ownKeys && s.unknown.conflicts(u) {
		return true
	}
	if len(s.byName) > 0 {
		eachName(e, a, f, func(name uint64) { found = found || s.byName[name].conflicts(u) })
	}
	return found
}
