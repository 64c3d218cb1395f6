package node

import (
	"cmp"
	"fmt"
	"log/slog"
	"strconv"

	"github.com/fdengine/fullduplex/jobs/internal/bytesize"
	"github.com/fdengine/fullduplex/jobs/internal/memlimit"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
)

// Limits bound what a node stores. Zero selects the default, and a negative value means no limit.
// The leader refuses a new job that would exceed a limit of any reachable member. Applying the log
// never depends on limits, so members may differ in them.
type Limits struct {
	MaxJobs    int64 // waiting, delayed and running jobs; default 10,000,000
	MaxRecords int64 // all jobs, including retained ones that have ended; default: what fits in memory
	MaxBytes   int64 // total payload size of unfinished and failed jobs; default at most 45% of the file system
	MinFree    int64 // bytes to keep free on the file system; default a tenth of it, within 64 MiB to 1 GiB
}

const (
	defaultMaxJobs = 10_000_000

	baseMemory   = 200 << 20 // bytes of memory for buffers and caches
	recordMemory = 640       // bytes of memory per job, with slack for the garbage collector
	minRecords   = 10_000

	recordDisk = 512 // bytes on disk per job, excluding its payload
	diskCopies = 3   // copies of a new job that may be on disk until the log is compacted
)

// withDefaults fills in the unset limits from the size of the file system (0 if unknown) and the
// memory budget.
func (l Limits) withDefaults(disk, memory int64) Limits {
	l.MaxJobs = cmp.Or(l.MaxJobs, defaultMaxJobs)
	if memory != memlimit.Unknown {
		l.MaxRecords = cmp.Or(l.MaxRecords, max(minRecords, (memory-baseMemory)/recordMemory))
	}
	l.MaxRecords = cmp.Or(l.MaxRecords, defaultMaxJobs)
	// MaxBytes defaults to half of the disk after a margin, because a snapshot transfer stores a
	// second copy of the payloads. The margin is for the job records, the write-ahead files and the
	// blocks that the file system keeps for itself.
	margin := max(disk/10, min(disk/4, 2*store.WorkingSpace))
	l.MaxBytes = cmp.Or(l.MaxBytes, (disk-margin)/2, -1)
	l.MinFree = cmp.Or(l.MinFree, min(max(disk/10, 64<<20), 1<<30, disk/2), -1)
	return l
}

// resolve fills in the defaults for this machine and logs the result.
func (l Limits) resolve(dir string, log *slog.Logger) Limits {
	_, disk, _ := diskSpace(dir)
	l = l.withDefaults(disk, memlimit.Budget())
	show := func(of limit, n int64) slog.Attr { return slog.String(of.String(), of.format(n)) }
	log.Info("limits", show(jobLimit, l.MaxJobs), show(recordLimit, l.MaxRecords), show(byteLimit, l.MaxBytes), show(diskLimit, l.MinFree))
	return l
}

// limit identifies a field of Limits.
type limit int

const (
	jobLimit limit = iota
	recordLimit
	byteLimit
	diskLimit
	limitCount
)

func (l limit) String() string {
	return [limitCount]string{"max-jobs", "max-records", "max-bytes", "min-free"}[l]
}

func (l limit) format(n int64) string {
	switch {
	case n < 0:
		return "none"
	case l == byteLimit || l == diskLimit:
		return bytesize.Format(n)
	}
	return strconv.FormatInt(n, 10)
}

// volume is a number of jobs and the bytes of their payloads.
type volume struct{ jobs, bytes int64 }

func (v volume) plus(w volume) volume  { return volume{v.jobs + w.jobs, v.bytes + w.bytes} }
func (v volume) minus(w volume) volume { return volume{v.jobs - w.jobs, v.bytes - w.bytes} }

// occupancy holds the amount of stored jobs and each member's capacity at one moment. This node is
// first in the members slice.
type occupancy struct {
	volume
	records int64
	members []memberCapacity
}

func (n *Node) occupancy() occupancy {
	o := occupancy{members: n.memberCapacities()}
	n.View(func(s *queue.State) {
		u := s.Usage()
		o.jobs = int64(u.Unfinished)
		o.bytes = u.PayloadBytes
		o.records = int64(s.Len())
	})
	return o
}

// breach is a member's limit that a job would exceed.
type breach struct {
	limit limit
	bound int64
	addr  string
}

// check returns the first limit that new jobs would exceed, or nil. The added argument counts
// against the limits on jobs and bytes, and the written argument against each member's free disk
// space.
func (o *occupancy) check(added, written volume) *breach {
	for _, m := range o.members {
		switch {
		case m.MaxJobs >= 0 && o.jobs+added.jobs > m.MaxJobs:
			return &breach{jobLimit, m.MaxJobs, m.addr}
		case m.MaxRecords >= 0 && o.records+added.jobs > m.MaxRecords:
			return &breach{recordLimit, m.MaxRecords, m.addr}
		case m.MaxBytes >= 0 && o.bytes+added.bytes > m.MaxBytes:
			return &breach{byteLimit, m.MaxBytes, m.addr}
		case m.MinFree >= 0 && m.Free-diskCopies*(written.bytes+recordDisk*written.jobs) < m.MinFree:
			return &breach{diskLimit, m.MinFree, m.addr}
		}
	}
	return nil
}

func (b *breach) String() string {
	return fmt.Sprintf([limitCount]string{
		"the limit on unfinished jobs is reached (--%v %s on %s): run or cancel jobs, or raise it",
		"the limit on jobs in memory, including ended ones, is reached (--%v %s on %s): raise it if memory allows, or wait: a job counts until its retention is over, at least 15m after it ends",
		"the job would exceed the limit on payload bytes (--%v %s on %s): run jobs, cancel waiting or failed ones, or raise it",
		"the disk is nearly full (--%v %s on %s): run or cancel jobs, or free disk space",
	}[b.limit], b.limit, b.limit.format(b.bound), b.addr)
}

// LimitStatus describes one of a node's own [Limits].
type LimitStatus struct {
	Name    string // name of the jobd flag, such as max-jobs
	Limit   int64  // negative means no limit
	Current int64  // the quantity that is compared with Limit
	Refused int64  // submits that this node refused because some member was at this limit
}

// LimitStatus returns the status of each limit.
func (n *Node) LimitStatus() []LimitStatus {
	o := n.occupancy()
	own := o.members[0]
	status := func(l limit, bound, current int64) LimitStatus {
		return LimitStatus{l.String(), bound, current, n.admission.refused[l].Load()}
	}
	return []LimitStatus{
		status(jobLimit, own.MaxJobs, o.jobs), status(recordLimit, own.MaxRecords, o.records),
		status(byteLimit, own.MaxBytes, o.bytes), status(diskLimit, own.MinFree, own.Free),
	}
}
