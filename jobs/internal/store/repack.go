package store

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// A single live value keeps its whole chunk on disk. Repacking copies such values into new
// segments, which are numbered like the segments imported from a snapshot. The queue state then
// adopts the new locations and a new [Lineage], and after its next snapshot the old chunks are
// garbage. If the process exits before that snapshot, the copies are garbage instead.

const (
	valueOverhead = 256     // bytes of request encoding per stored value that do not count as waste
	maxMoves      = 1 << 19 // values per repack, which bounds its memory
	loadBatch     = 4096    // values loaded at a time during a repack
)

// imports serializes the writers of new segments: a repack, or a snapshot being received.
type imports struct {
	sync.Mutex
	wanted  atomic.Int32 // number of incoming snapshots waiting for the lock; a repack then stops early
	checked horizon      // snapshot and log position at which Repack last looked for waste
	unsaved atomic.Pointer[unsavedSegments]
}

// unsavedSegments describes repacked segments that the queue state uses, although the stored
// snapshot does not refer to them. Its fields are that snapshot's id and the number of the first
// such segment.
type unsavedSegments struct {
	snapshot string
	first    uint64
}

func (i *imports) lock() {
	i.wanted.Add(1)
	defer i.wanted.Add(-1)
	i.Lock()
}

// end returns the upper bound of the imported segments that Reclaim may sweep. Segments from there
// on may be in use even though m's snapshot does not refer to them.
func (i *imports) end(m *manifest) uint64 {
	if u := i.unsaved.Load(); u != nil && u.snapshot == m.Snapshot.ID {
		return u.first
	}
	return uint64(m.Imported) + 1
}

// Moves maps the old locations of repacked values to the new ones. It applies to a state of lineage
// From. Once all moves are applied, the state has lineage To.
type Moves struct {
	From, To Lineage
	all      []move // sorted by old location
}

type move struct{ from, to queue.Ref }

// Apply returns the new location of a value, or r if it has not moved.
func (m *Moves) Apply(r queue.Ref) queue.Ref {
	if i, ok := slices.BinarySearchFunc(m.all, r, func(m move, r queue.Ref) int { return compareRefs(m.from, r) }); ok {
		return m.all[i].to
	}
	return r
}

// Repack copies up to about limit bytes out of sparsely used chunks. It returns nil if that would
// free too little, or if the previous moves are not in a snapshot yet. Call it after [Store.Reclaim].
func (s *Store) Repack(ctx context.Context, limit int64) (*Moves, error) {
	if !s.imports.TryLock() {
		return nil, nil
	}
	defer s.imports.Unlock()
	s.snapshot.Lock()
	m := s.manifest.Load()
	live := s.snapshot.live
	h := s.snapshot.reclaimed
	taken := s.snapshot.state == nil
	s.snapshot.Unlock()
	if !taken || h == s.imports.checked || h.snapshot != m.Snapshot.ID || h.pinned != 0 || s.imports.end(m) <= uint64(m.Imported) {
		return nil, nil
	}
	s.imports.checked = h
	sparse, waste, err := s.sparseSpans(live, entryBase+h.index, limit)
	if err != nil || waste < max(s.memTable/4, m.Snapshot.Size) { // the gain must outweigh the snapshot that a repack requires
		return nil, err
	}
	_, c, err := snapshots{s}.read(m.Snapshot.ID)
	if err != nil {
		return nil, err
	}
	moves := &Moves{From: m.Imported, To: m.Imported}
	if err := s.copyValues(ctx, refsWithin(c, sparse), moves); err != nil || len(moves.all) == 0 {
		return nil, cmp.Or(s.discardImport(), err)
	}
	slices.SortFunc(moves.all, func(a, b move) int { return compareRefs(a.from, b.from) })
	s.imports.unsaved.Store(&unsavedSegments{m.Snapshot.ID, uint64(moves.From) + 1})
	if err := s.update(func(m *manifest, _ *bounds) { m.Imported = moves.To }); err != nil {
		return nil, err
	}
	return moves, nil
}

// sparseSpans returns the live spans that are more than one fifth waste, among the segments
// numbered below end, and the total of that waste. It stops once their live bytes reach limit, and
// reads no values.
func (s *Store) sparseSpans(live []liveSpan, end uint64, limit int64) (sparse []span, waste int64, err error) {
	err = s.scan(nil, address{end, 0}.key(), func(it *pebble.Iterator) error {
		ok, values := it.First(), 0
		for _, p := range live {
			stored := int64(0)
			for ; ok && addressOf(it).compare(p.to()) < 0; ok = it.Next() {
				if value := it.LazyValue(); addressOf(it).compare(p.from()) >= 0 {
					stored += int64(value.Len())
				}
			}
			if 5*(stored-p.allowance()) > stored {
				sparse, waste = append(sparse, p.span), waste+stored-int64(p.bytes)
				limit, values = limit-int64(p.bytes), values+int(p.values)
			}
			if !ok || limit <= 0 || values >= maxMoves {
				break
			}
		}
		return nil
	})
	return sparse, waste, err
}

// refsWithin returns the locations of the snapshot's values that lie in spans. They are in job
// order, which is the likely order of reading and freeing them.
func refsWithin(c *queue.Snapshot, spans []span) (refs []queue.Ref) {
	for r := range c.Refs() {
		at := spanOf(r).from()
		i := sort.Search(len(spans), func(i int) bool { return spans[i].to().compare(at) > 0 })
		if i < len(spans) && spans[i].from().compare(at) <= 0 {
			refs = append(refs, r)
		}
	}
	return refs
}

// copyValues copies the values at refs into new segments after moves.To, without a sync, and
// records each move. It stops early if disk space is low or a snapshot arrives.
func (s *Store) copyValues(ctx context.Context, refs []queue.Ref, moves *Moves) error {
	for len(refs) > 0 && s.imports.wanted.Load() == 0 && s.checkSpace("the payloads", 4*max(s.memTable, batchBytes)) == nil {
		n, size := 0, 0
		for ; n < min(len(refs), loadBatch) && size < batchBytes; n++ {
			size += int(refs[n].Size)
		}
		values, err := s.LoadAll(refs[:n])
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		moves.To++
		data := make([]byte, 0, size)
		for i, value := range values {
			moves.all = append(moves.all, move{refs[i], queue.Ref{Segment: uint64(moves.To), Offset: uint32(len(data)), Size: refs[i].Size}})
			data = append(data, value...)
		}
		if err := s.write(pebble.NoSync, size, func(b *pebble.Batch) { putSegment(b, uint64(moves.To), nil, data) }); err != nil {
			return err
		}
		refs = refs[n:]
	}
	return nil
}

// TrailingWasteFrom is like [Store.TrailingFrom], but counts only the bytes that the snapshot's jobs
// do not need anyway.
func (s *Store) TrailingWasteFrom(bytes int64) uint64 {
	s.snapshot.Lock()
	live, index := s.snapshot.live, s.SnapshotIndex()
	s.snapshot.Unlock()
	for ; ; index-- {
		e, ok := s.log.get(index)
		waste := int64(e.size)
		for ; len(live) > 0 && live[len(live)-1].segment >= entryBase+index; live = live[:len(live)-1] {
			waste -= live[len(live)-1].allowance()
		}
		bytes -= max(waste, 0)
		if !ok || bytes < 0 {
			return index + 1
		}
	}
}
