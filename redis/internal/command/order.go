package command

import (
	"math"
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/fdengine"
)

// A read is idempotent only while its data is unchanged. In the pipeline GET k; SET k 0, a GET that
// is sent again after the SET has run returns the new value. Such an exposed read is therefore not
// replayed after a lost connection. It is still retried after a refusal, which its write usually
// gets too, but fails if the write turns out to have run first.

// footprint is the state that a command reads or changes.
type footprint uint8

const (
	noState    footprint = iota
	ownKeys              // the keys in its arguments
	anyKeys              // keys that cannot be listed
	groupState           // server state that its container command manages, as for CONFIG GET
)

// IsRead reports whether the command is idempotent and changes nothing.
func (e *Entry) IsRead() bool {
	return e.Class == fdengine.Replay && !e.Writes && e.Word != "SCRIPT|LOAD"
}

func (e *Entry) footprint() footprint {
	switch {
	case e.Script, e.Guessed(), e.Word == "SORT_RO", e.Word == "INFO":
		return anyKeys
	case len(e.specs) > 0:
		return ownKeys
	case e.Keyspace, !e.Known:
		return anyKeys
	case strings.Contains(e.Word, "|"):
		return groupState
	}
	return noState
}

// Never is the rank of a write that did not run.
const Never = math.MaxUint32

// LaterWrites collects the writes of a pipeline from its end, each with a rank, and finds the lowest
// rank among those that affect a read.
type LaterWrites struct {
	byName  map[uint64]uint32 // by the hash of a key or container command
	data    uint32            // of the writes to any key
	unknown uint32            // of the writes to anyKeys
}

// NewLaterWrites returns an empty collection.
func NewLaterWrites() LaterWrites {
	return LaterWrites{byName: map[uint64]uint32{}, data: Never, unknown: Never}
}

// eachName yields the hashes of the keys or of the container command.
func eachName(e *Entry, a *Args, f footprint, yield func(uint64)) {
	switch f {
	case ownKeys:
		e.EachKey(a, false, func(key []byte) bool { yield(xxhash.Sum64(key)); return true })
	case groupState:
		container, _, _ := strings.Cut(e.Word, "|")
		yield(^xxhash.Sum64String(container))
	}
}

// Add records a write with its rank.
func (w *LaterWrites) Add(e *Entry, a *Args, rank uint32) {
	f := e.footprint()
	if f == anyKeys {
		w.unknown = min(w.unknown, rank)
	}
	if f == anyKeys || f == ownKeys && (e.Writes || !e.Known) {
		w.data = min(w.data, rank)
	}
	eachName(e, a, f, func(name uint64) {
		if lowest, ok := w.byName[name]; !ok || rank < lowest {
			w.byName[name] = rank
		}
	})
}

// Lowest returns the lowest rank among the writes that affect a read, or Never.
func (w *LaterWrites) Lowest(e *Entry, a *Args) uint32 {
	f := e.footprint()
	switch f {
	case noState:
		return Never
	case anyKeys:
		return w.data
	}
	lowest := uint32(Never)
	if f == ownKeys {
		lowest = w.unknown
	}
	eachName(e, a, f, func(name uint64) {
		if rank, ok := w.byName[name]; ok {
			lowest = min(lowest, rank)
		}
	})
	return lowest
}

// ReplyOrder records when a command of a pipeline with exposed reads was answered. The reader that
// answers the command writes it, and the caller reads it after the pipeline has returned.
type ReplyOrder struct {
	Replies *atomic.Uint32 // counts those of the pipeline
	Exposed bool           // set before the pipeline is sent
	Rank    uint32         // among the replies, from 1; 0 if an earlier send may have run
	Resent  bool
}

// Record notes the arrival of the reply.
func (o *ReplyOrder) Record(r fdengine.Reply) {
	if o.Rank, o.Resent = o.Replies.Add(1), r.Sends > 1; r.Maybe {
		o.Rank = 0
	}
}
