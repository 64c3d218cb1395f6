package queue

import (
	"bufio"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// A snapshot is a sequence of RESP arrays. Format 2 adds the fields after the bar, and the trailer.
// A reader skips fields that it does not know.
//
//	head     format now last queues jobs | version horizon rewound
//	queue    name submitted done failures
//	job      record hash spoken at ready | seen unconfirmed grant
//	controls chunk more; since version 3, see appendControls
//	trailer  XXH64 of all bytes before it
const newestFormat = 2

// Snapshot is a State as it was. It shares payloads with the State, which never changes them, and
// can be written while that goes on.
type Snapshot struct {
	counters
	queues   []wire.Queue
	jobs     []job
	controls []byte
}

// Snapshot copies what can change.
func (s *State) Snapshot() *Snapshot {
	c := &Snapshot{counters: s.counters, controls: s.appendControls(nil), queues: s.Queues(), jobs: make([]job, 0, len(s.jobs))}
	for _, j := range s.order {
		if j.state != forgotten {
			c.jobs = append(c.jobs, *j)
		}
	}
	return c
}

// Write writes the snapshot in the format that every replica of its version reads.
func (c *Snapshot) Write(to io.Writer) error { return c.write(to, min(c.version, newestFormat)) }

// WriteBackup writes the snapshot in the newest format, which has a checksum.
func (c *Snapshot) WriteBackup(to io.Writer) error { return c.write(to, newestFormat) }

func (c *Snapshot) write(to io.Writer, format int) error {
	sum := xxhash.New()
	w := bufio.NewWriterSize(io.MultiWriter(to, sum), 1<<20)
	head := []int64{int64(format), c.now, int64(c.last), int64(len(c.queues)), int64(len(c.jobs))}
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
	for i := range c.jobs {
		b = appendJob(b[:0], &c.jobs[i], format)
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	if err := writeChunks(w, c.controls); err != nil {
		return err
	}
	if err := w.Flush(); err != nil || format < 2 {
		return err
	}
	_, err := to.Write(trailer(sum.Sum64()))
	return err
}

func trailer(sum uint64) []byte { return resp.AppendBulkUint(resp.AppendArrayHeader(nil, 1), sum) }

func appendJob(b []byte, j *job, format int) []byte {
	fields := 8
	if format < 2 {
		fields = 5
	}
	r := j.record()
	b = wire.AppendRecord(resp.AppendArrayHeader(b, fields), &r)
	b = appendInts(b, int64(j.hash), int64(j.spoken), j.at, bit(j.in == &j.queue.ready))
	if format < 2 {
		return b
	}
	b = appendInts(b, j.seen, bit(j.unconfirmed))
	if j.grant == nil {
		return resp.AppendBulkString(b, "")
	}
	return resp.AppendBulkString(b, j.grant.id)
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
