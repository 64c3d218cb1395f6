package store

import (
	"context"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/fdengine/fullduplex/jobs/queue"
)

// liveSpan is a span with the amount of it that is in use.
type liveSpan struct {
	span
	values, bytes uint32
}

// allowance is the space that the span may occupy without waste.
func (p liveSpan) allowance() int64 { return int64(p.bytes) + valueOverhead*int64(p.values) }

// liveSpans returns the chunks that a snapshot refers to, sorted and disjoint.
func liveSpans(c *queue.Snapshot) []liveSpan {
	var all []liveSpan
	for ref := range c.Refs() {
		all = appendSpan(all, liveSpan{spanOf(ref), 1, ref.Size})
	}
	slices.SortFunc(all, func(a, b liveSpan) int { return a.from().compare(b.from()) })
	var merged []liveSpan
	for _, p := range all {
		merged = appendSpan(merged, p)
	}
	return merged
}

func appendSpan(all []liveSpan, p liveSpan) []liveSpan {
	if n := len(all) - 1; n >= 0 && all[n].segment == p.segment && all[n].first <= p.first && p.first <= all[n].end {
		all[n].end, all[n].values, all[n].bytes = max(all[n].end, p.end), all[n].values+p.values, all[n].bytes+p.bytes
		return all
	}
	return append(all, p)
}

// pins lists the readers of earlier states, each by the first entry that it cannot refer to.
type pins struct {
	sync.Mutex
	ends []uint64
}

// Pin implements queue.Storage. Release must be called once.
func (s *Store) Pin() (release func()) {
	p, end := &s.pins, max(s.log.bounds().End, s.SnapshotIndex()+1)
	p.Lock()
	defer p.Unlock()
	p.ends = append(p.ends, end)
	return func() {
		p.Lock()
		defer p.Unlock()
		i := slices.Index(p.ends, end)
		p.ends = slices.Delete(p.ends, i, i+1)
	}
}

// end returns the first entry that no reader refers to, or 0 if there is no reader.
func (p *pins) end() uint64 {
	p.Lock()
	defer p.Unlock()
	if len(p.ends) == 0 {
		return 0
	}
	return slices.Max(p.ends)
}

// holds counts the short readers that began since the latest collection.
type holds struct {
	sync.Mutex
	readers *sync.WaitGroup // nil if there were none
}

// Hold is [Store.Pin] for a short read: a collection waits for it, where it would give way to a pin.
// Overlapping reads therefore cannot keep space from being reclaimed. Hold never waits.
func (s *Store) Hold() (release func()) {
	h := &s.holds
	h.Lock()
	defer h.Unlock()
	if h.readers == nil {
		h.readers = new(sync.WaitGroup)
	}
	h.readers.Add(1)
	return h.readers.Done
}

// wait returns when the readers that began before it have finished.
func (h *holds) wait() {
	h.Lock()
	earlier := h.readers
	h.readers = nil
	h.Unlock()
	if earlier != nil {
		earlier.Wait()
	}
}

// horizon is the input of a collection.
type horizon struct {
	snapshot string
	index    uint64 // the log needs no earlier entry
	pinned   uint64 // unless 0, the entries before it and all imports are in use
}

// Reclaim deletes the chunks that neither the snapshot nor the log needs, and returns their disk
// space. The current state needs no others, since it results from those two. Reclaim spares all that
// is older than a pin, and does nothing if nothing has changed.
func (s *Store) Reclaim() error {
	s.snapshot.Lock()
	m, live, previous := s.manifest.Load(), s.snapshot.live, s.snapshot.reclaimed
	h := horizon{m.Snapshot.ID, m.Snapshot.Index + 1, s.pins.end()}
	if first := s.log.bounds().First; first != 0 {
		h.index = min(h.index, first)
	}
	due := h != previous && s.snapshot.state == nil && h.pinned < h.index
	if due {
		s.snapshot.reclaimed = h
	}
	s.snapshot.Unlock()
	if !due {
		return nil
	}
	s.holds.wait()
	if h.pinned != 0 {
		return s.sweep(entryBase+h.pinned, entryBase+h.index, live)
	}
	if err := s.sweep(1, s.imports.end(m), live); err != nil {
		return err
	}
	if err := s.sweep(entryBase, entryBase+h.index, live); err != nil || previous != (horizon{}) {
		return err
	}
	return s.compact(address{}, address{entryBase + h.index, 0}) // a crash may have interrupted a sweep
}

// sweep deletes the chunks of the segments [first, end) that are not live.
func (s *Store) sweep(first, end uint64, live []liveSpan) error {
	type run struct{ from, to address }
	var dead []run
	err := s.scan(address{first, 0}.key(), address{end, 0}.key(), func(it *pebble.Iterator) error {
		for ok, inRun := it.First(), false; ok; ok = it.Next() {
			at := addressOf(it)
			for len(live) > 0 && live[0].to().compare(at) <= 0 {
				live = live[1:]
			}
			switch {
			case len(live) > 0 && live[0].from().compare(at) <= 0:
				inRun = false
			case inRun:
				dead[len(dead)-1].to = at.next()
			default:
				dead, inRun = append(dead, run{at, at.next()}), true
			}
		}
		return nil
	})
	if err != nil || len(dead) == 0 {
		return err
	}
	for runs := range slices.Chunk(dead, 10_000) {
		err := s.write(pebble.NoSync, 0, func(b *pebble.Batch) {
			for _, r := range runs {
				_ = b.DeleteRange(r.from.key(), r.to.key(), nil)
			}
		})
		if err != nil {
			return err
		}
	}
	return s.compact(dead[0].from, dead[len(dead)-1].to)
}

// compact applies deletions now. An idle database would keep their space.
func (s *Store) compact(from, to address) error {
	return s.use(func(db *pebble.DB) error { return db.Compact(context.Background(), from.key(), to.key(), false) })
}
