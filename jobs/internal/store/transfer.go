package store

import (
	"cmp"
	"errors"
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// Snapshots returns the raft.SnapshotStore. Raft reads and writes it in package queue's portable
// format, which includes payloads. It lists only the snapshot in the manifest, because the log may
// no longer reach back to an older one.
func (s *Store) Snapshots() raft.SnapshotStore { return snapshots{s} }

type snapshots struct{ s *Store }

func (f snapshots) List() ([]*raft.SnapshotMeta, error) {
	if meta := f.s.Snapshot(); meta.ID != "" {
		return []*raft.SnapshotMeta{&meta}, nil
	}
	return nil, nil
}

func (f snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	unpin := sync.OnceFunc(f.s.Pin()) // keeps Reclaim from deleting this snapshot's payloads, which were all stored before the pin
	meta, c, err := f.read(id)
	if err == nil {
		meta.Size, err = c.Size()
	}
	if err != nil {
		unpin()
		return nil, nil, err
	}
	r, w := io.Pipe()
	source := &source{PipeReader: r}
	source.wg.Go(func() {
		defer unpin()
		w.CloseWithError(c.Write(w))
	})
	return &meta, source, nil
}

func (f snapshots) read(id string) (raft.SnapshotMeta, *queue.Snapshot, error) {
	f.s.snapshot.Lock()
	defer f.s.snapshot.Unlock()
	m := f.s.manifest.Load()
	if id != m.Snapshot.ID {
		return m.Snapshot, nil, errSuperseded
	}
	c, err := f.s.readSnapshot(m)
	return m.Snapshot, c, err
}

// source is a snapshot being sent.
type source struct {
	*io.PipeReader
	wg sync.WaitGroup
}

func (s *source) Close() error {
	defer s.wg.Wait()
	return s.PipeReader.Close()
}

func (f snapshots) Create(_ raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64,
	_ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{s: f.s, meta: newMeta(index, term, members, membersIndex)}, f.s.Err()
}

// sink is a raft.SnapshotSink. It receives a snapshot from the leader, unless it is passed to Save
// for a local snapshot. Raft receives one snapshot at a time.
type sink struct {
	s      *Store
	meta   raft.SnapshotMeta
	closed bool
	pipe   *io.PipeWriter // feeds the importing goroutine; nil before the first Write

	// Results of the import.
	wg      sync.WaitGroup
	state   *queue.State
	lineage Lineage
	err     error
}

func (k *sink) ID() string { return k.meta.ID }

func (k *sink) Write(b []byte) (int, error) {
	if k.pipe == nil {
		k.s.imports.lock() // unlocked by the finish method
		var r *io.PipeReader
		r, k.pipe = io.Pipe()
		k.wg.Go(func() {
			if k.state, k.lineage, k.err = k.s.importState(r); errors.Is(k.err, queue.ErrNewerVersion) {
				_ = k.s.fail(k.err)
			}
			r.CloseWithError(k.err)
		})
	}
	return k.pipe.Write(b)
}

func (k *sink) Close() error { return k.finish(nil) }

func (k *sink) Cancel() error {
	_ = k.finish(io.ErrClosedPipe)
	return k.s.Err()
}

func (k *sink) finish(err error) error {
	if k.closed {
		return nil
	}
	k.closed = true
	if k.pipe == nil {
		return io.ErrUnexpectedEOF
	}
	defer k.s.imports.Unlock()
	k.pipe.CloseWithError(err)
	k.wg.Wait()
	if err = cmp.Or(err, k.err); err == nil {
		err = k.s.install(k.meta, k.state, func(m *manifest, _ *bounds) { m.Imported = k.lineage })
	}
	if err != nil {
		return cmp.Or(k.s.discardImport(), err)
	}
	return nil
}

// importState reads the portable format, and stores the payloads in new segments without a sync.
func (s *Store) importState(from io.Reader) (*queue.State, Lineage, error) {
	var data []byte
	var writeErr error
	segment := uint64(s.manifest.Load().Imported) + 1
	flush := func() error {
		return s.write(pebble.NoSync, len(data), func(b *pebble.Batch) { putSegment(b, segment, nil, data) })
	}
	state, err := queue.ReadStored(from, s, func(value []byte) (queue.Ref, error) {
		if len(data) >= batchBytes {
			writeErr = cmp.Or(flush(), s.checkSpace("the payloads", 4*max(s.memTable, batchBytes)))
			segment, data = segment+1, data[:0]
		}
		ref := queue.Ref{Segment: segment, Offset: uint32(len(data)), Size: uint32(len(value))}
		data = append(data, value...)
		return ref, writeErr
	})
	if err != nil {
		return nil, 0, cmp.Or(writeErr, err)
	}
	return state, Lineage(segment), flush()
}

// discardImport deletes the segments of an import that was not committed.
func (s *Store) discardImport() error {
	return s.sweep(uint64(s.manifest.Load().Imported)+1, entryBase, nil)
}
