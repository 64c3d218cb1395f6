package wire

import (
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Stats is the reply to GetStats.
type Stats struct {
	Node    string // address of the primary
	Term    uint64
	Nodes   []string // addresses of the cluster's nodes
	Queues  []Queue  // sorted by name
	Members []Joined // sorted by name
	Last    uint64   // upper bound on the Index of every job so far

	Version   int      // cluster version
	Paused    []string // sorted names of the paused queues, which are in Queues even when empty
	Retention Retention

	// Unreachable are the Nodes that do not answer the primary.
	Unreachable []string
	// Full says why new jobs are refused, and is empty if they are not. A brief reply and older servers leave it empty.
	Full string
}

// Queue holds a queue's current job counts and its cumulative totals. To get a rate, subtract the
// totals of two readings.
type Queue struct {
	Name      string
	Waiting   int // jobs that are ready for a worker
	Delayed   int // jobs that wait for their due time
	Running   int
	Failed    int // failed jobs that are still retained
	Submitted uint64
	Done      uint64
	Failures  uint64    // total of failed runs, including those that were retried
	Oldest    time.Time // when the longest-waiting ready job became ready, regardless of priority

	Retrying     int         // waiting and delayed jobs that have a failed try
	FailingSince time.Time   // the earliest Record.FailingSince among the retrying jobs
	Limits       QueueLimits // a queue with limits is listed even when empty
}

// Joined describes a currently connected member.
type Joined struct {
	Member
	Addr  string
	Since time.Time
	Seen  time.Time
}

// AppendStats writes the reply to a GetStats.
func AppendStats(dst []byte, s *Stats) []byte {
	dst = resp.AppendBulkString(resp.AppendArrayHeader(dst, 12), s.Node)
	dst = appendTexts(resp.AppendBulkUint(dst, s.Term), s.Nodes)
	dst = resp.AppendArrayHeader(dst, len(s.Queues))
	for _, q := range s.Queues {
		dst = resp.AppendBulkString(resp.AppendArrayHeader(dst, 13), q.Name)
		dst = appendInt(appendInt(dst, int64(q.Waiting)), int64(q.Delayed))
		dst = appendInt(appendInt(dst, int64(q.Running)), int64(q.Failed))
		dst = resp.AppendBulkUint(resp.AppendBulkUint(dst, q.Submitted), q.Done)
		dst = appendInt(resp.AppendBulkUint(dst, q.Failures), Millis(q.Oldest))
		dst = q.Limits.append(appendInt(appendInt(dst, int64(q.Retrying)), Millis(q.FailingSince)))
	}
	dst = resp.AppendArrayHeader(dst, len(s.Members))
	for _, m := range s.Members {
		dst = resp.AppendBulkString(resp.AppendArrayHeader(dst, 7), m.Name)
		dst = appendTexts(appendTexts(resp.AppendBulkString(dst, m.Info), m.Work), m.Ends)
		dst = appendInt(appendInt(resp.AppendBulkString(dst, m.Addr), Millis(m.Since)), Millis(m.Seen))
	}
	dst = appendTexts(appendInt(resp.AppendBulkUint(dst, s.Last), int64(s.Version)), s.Paused)
	dst = appendInt(appendInt(dst, s.Retention.Done.Milliseconds()), s.Retention.Failed.Milliseconds())
	return resp.AppendBulkString(appendTexts(dst, s.Unreachable), s.Full)
}

// ReadStats reads the reply to a GetStats.
func ReadStats(frame []byte) (s Stats, err error) {
	r := resp.NewReader(frame)
	f := open(&r)
	s.Node = f.text()
	s.Term = f.uint()
	s.Nodes = f.texts()
	f.each(func(r *resp.Reader) error {
		f := open(r)
		q := Queue{Name: f.text(), Waiting: int(f.int()), Delayed: int(f.int()), Running: int(f.int()), Failed: int(f.int())}
		q.Submitted = f.uint()
		q.Done = f.uint()
		q.Failures = f.uint()
		q.Oldest = f.time()
		q.Retrying = int(f.int())
		q.FailingSince = f.time()
		q.Limits = f.queueLimits()
		s.Queues = append(s.Queues, q)
		return f.close()
	})
	f.each(func(r *resp.Reader) error {
		f := open(r)
		m := Joined{Member: Member{Name: f.text(), Info: f.text(), Work: f.texts(), Ends: f.texts()}}
		m.Addr = f.text()
		m.Since = f.time()
		m.Seen = f.time()
		s.Members = append(s.Members, m)
		return f.close()
	})
	s.Last = f.uint()
	s.Version = int(f.int())
	s.Paused = f.texts()
	s.Retention = Retention{Done: f.duration(), Failed: f.duration()}
	s.Unreachable = f.texts()
	s.Full = f.text()
	return s, asRefusal(f.close())
}
