package queue

import (
	"bufio"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// A snapshot is a sequence of RESP arrays. Format 2 adds the fields after the bar, and the trailer.
// A reader skips fields that it does not know.
//
//	head     format now last queues jobs | version horizon rewound
//	queue    name submitted done failures
//	job      record hash spoken at ready | seen unconfirmed grant; since version 4 also
//	         rescheduled request; since version 5 also snoozed rank
//	controls chunk more; since version 3, see appendControls
//	trailer  XXH64 of all bytes before it; since version 3 padded to 20 digits
const newestFormat = 2

// Snapshot is a point-in-time copy of a State. It shares payloads with the State, which never
// modifies them, so it can be written while the State changes.
type Snapshot struct {
	counters
	queues   []wire.Queue
	controls []byte
	jobs     int
	blocks   [][]byte // encoded jobs, one row each
	memory   [][]byte // the payloads and outputs that are not in storage
	storage  Storage
	unpin    func() // may be nil
}

// Snapshot returns a snapshot of the State. It copies only the mutable data.
func (s *State) Snapshot() *Snapshot {
	c := s.emptySnapshot()
	c.queues = s.Queues()
	for _, j := range s.jobs {
		c.add(j)
	}
	return c
}

// block returns the block for the next row.
func (c *Snapshot) block() *[]byte {
	if len(c.blocks[len(c.blocks)-1]) > blockSize-1024 {
		c.blocks = append(c.blocks, make([]byte, 0, blockSize))
	}
	return &c.blocks[len(c.blocks)-1]
}

func (c *Snapshot) add(j *job) {
	if !j.isForgotten() {
		block := c.block()
		*block = c.appendRow(*block, j)
	}
}

// emptySnapshot returns a snapshot that has everything except the queues and jobs, and pins the
// storage.
func (s *State) emptySnapshot() *Snapshot {
	c := &Snapshot{counters: s.counters, controls: s.appendControls(nil), jobs: s.len(), storage: s.storage, blocks: make([][]byte, 1)}
	if s.storage != nil {
		c.unpin = sync.OnceFunc(s.storage.Pin())
		runtime.AddCleanup(c, func(unpin func()) { unpin() }, c.unpin)
	}
	return c
}

// Release lets the [Storage] reclaim space again, without waiting for the garbage collector. The
// snapshot must not be used afterward.
func (c *Snapshot) Release() {
	if c.unpin != nil {
		c.unpin()
	}
}

// Write writes the snapshot in the format that every replica of its version reads.
func (c *Snapshot) Write(to io.Writer) error { return c.write(to, min(c.version, newestFormat)) }

// WriteBackup writes the snapshot in the newest format, which has a checksum.
func (c *Snapshot) WriteBackup(to io.Writer) error { return c.write(to, newestFormat) }

// Size returns the exact number of bytes that Write writes.
func (c *Snapshot) Size() (int64, error) { return c.size(min(c.version, newestFormat)) }

// BackupSize returns the exact number of bytes that WriteBackup writes.
func (c *Snapshot) BackupSize() (int64, error) { return c.size(newestFormat) }

func (c *Snapshot) size(format int) (int64, error) {
	var n byteCounter
	if c.version < 3 { // the length of the trailer depends on the content
		err := c.write(&n, format)
		return int64(n), err
	}
	err := c.writeRecords(&n, format, sizingStorage{})
	return int64(n) + int64(len(trailer(0, c.version))), err
}

type byteCounter int64

func (c *byteCounter) Write(b []byte) (int, error) {
	*c += byteCounter(len(b))
	return len(b), nil
}

// sizingStorage is a Storage for measuring sizes. Its Load returns arbitrary bytes of the right length
// without any I/O.
type sizingStorage struct{ Storage }

func (sizingStorage) Load(dst []byte, ref Ref) ([]byte, error) {
	return slices.Grow(dst, int(ref.Size))[:len(dst)+int(ref.Size)], nil
}

func (c *Snapshot) write(to io.Writer, format int) error {
	sum := xxhash.New()
	w := bufio.NewWriterSize(io.MultiWriter(sum, to), 1<<20)
	if err := c.writeRecords(w, format, c.storage); err != nil {
		return err
	}
	if err := w.Flush(); err != nil || format < 2 {
		return err
	}
	_, err := to.Write(trailer(sum.Sum64(), c.version))
	return err
}

func (c *Snapshot) writeRecords(w io.Writer, format int, from Storage) error {
	head := []int64{int64(format), c.now, int64(c.last), int64(len(c.queues)), int64(c.jobs)}
	if format >= 2 {
		head = append(head, int64(c.version), c.horizon, c.rewound)
	}
	b := appendInts(resp.AppendArrayHeader(nil, len(head)), head...)
	for _, q := range c.queues {
		b = resp.AppendBulkString(resp.AppendArrayHeader(b, 4), q.Name)
		b = appendInts(b, int64(q.Submitted), int64(q.Done), int64(q.Failures))
	}
	if _, err := w.Write(b); err != nil {
		return err
	}
	var buffers [fixedValues + maxErrors][]byte
	for j := range c.rows() {
		r := j.record(string(j.queue))
		r.ID = string(j.id)
		r.Worker = string(j.worker)
		r.Errors = j.errors(0)
		for which := range j.values() {
			buffers[which] = slices.Grow(buffers[which], j.size(which))
			value, err := j.load(from, buffers[which], which, 0)
			if err != nil {
				return err
			}
			*valueOf(&r, which) = value
		}
		b = c.appendJob(b[:0], j, &r, format)
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	return writeChunks(w, c.controls)
}

func trailer(sum uint64, version int) []byte {
	b := resp.AppendArrayHeader(nil, 1)
	if version < 3 {
		return resp.AppendBulkUint(b, sum)
	}
	return resp.AppendBulkString(b, fmt.Sprintf("%020d", sum))
}

func (c *Snapshot) appendJob(b []byte, j *row, r *wire.Record, format int) []byte {
	fields := 8
	switch {
	case format < 2:
		fields = 5
	case c.version == 4:
		fields = 10
	case c.version >= 5:
		fields = 12
	}
	b = wire.AppendRecord(resp.AppendArrayHeader(b, fields), r)
	b = appendInts(b, int64(j.hash), int64(j.view().reportedToken), j.at, bit(j.ready))
	if format < 2 {
		return b
	}
	b = resp.AppendBulk(appendInts(b, j.seen, bit(j.view().unconfirmed)), j.grant)
	if c.version < 4 {
		return b
	}
	b = appendInts(b, bit(j.view().rescheduled), int64(j.viewExtras().request))
	if c.version < 5 {
		return b
	}
	return appendInts(b, bit(j.view().snoozed), int64(j.viewExtras().rank))
}

func appendInts(b []byte, all ...int64) []byte {
	for _, n := range all {
		b = resp.AppendBulkInt(b, n)
	}
	return b
}

func bit(set bool) int64 {
	if set {
		return 1
	}
	return 0
}
