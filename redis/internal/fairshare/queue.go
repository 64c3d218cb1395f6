package fairshare

import "time"

// Queue is what a [Scheduler] knows of one queue. The zero value is a queue that has had no job.
type Queue[T any] struct {
	Owner T

	granted int  // slots that its turn is filling
	running int  // jobs whose handler has neither returned nor been abandoned
	storing int  // jobs whose handler has ended, and whose outcome is not stored yet
	stuck   bool // those cannot be stored for now

	// These describe its last job.
	estimate      time.Duration
	handled, late bool
	excused       bool // it is late, the one before was not, and none has started since

	backlog bool // its last turn has left jobs

	used   time.Duration // slot time, on the scheduler's clock
	joined uint64
	place  place
	index  int // in its line
}

type place uint8

const (
	nowhere place = iota
	inLine
	isCapped
)

// Granted returns the slots of the queue's turn, or 0 if it has none.
func (q *Queue[T]) Granted() int { return q.granted }

// Running returns the number of the queue's running jobs.
func (q *Queue[T]) Running() int { return q.running }

// Waits reports whether the queue waits for a turn.
func (q *Queue[T]) Waits() bool { return q.place != nowhere }

// Capped reports whether the queue waits although a slot was free, because it has its share.
func (q *Queue[T]) Capped() bool { return q.place == isCapped }

// Late reports whether the queue's last job has timed out.
func (q *Queue[T]) Late() bool { return q.late }

// Idle reports whether the scheduler has nothing to do with the queue, so that it may be forgotten.
func (q *Queue[T]) Idle() bool { return !q.isBusy() && q.storing == 0 }

func (q *Queue[T]) isBusy() bool { return q.Waits() || q.granted+q.running > 0 }

// held returns the slots that count against the queue's share.
func (q *Queue[T]) held() int {
	if q.stuck {
		return q.granted + q.running + q.storing
	}
	return q.granted + q.running
}

func (q *Queue[T]) before(other *Queue[T]) bool {
	switch {
	case q.excused != other.excused:
		return q.excused
	case q.excused: // if many have begun to hang together, a later timeout is more likely a stray one
		return q.joined > other.joined
	case q.used != other.used:
		return q.used < other.used
	}
	return q.joined < other.joined
}

// line implements heap.Interface. Its first queue is the next.
type line[T any] []*Queue[T]

func (l line[T]) Len() int           { return len(l) }
func (l line[T]) Less(i, j int) bool { return l[i].before(l[j]) }

func (l line[T]) Swap(i, j int) {
	l[i], l[j] = l[j], l[i]
	l[i].index, l[j].index = i, j
}

func (l *line[T]) Push(queue any) {
	q := queue.(*Queue[T])
	q.index = len(*l)
	*l = append(*l, q)
}

func (l *line[T]) Pop() any {
	last := len(*l) - 1
	q := (*l)[last]
	(*l)[last] = nil
	*l = (*l)[:last]
	return q
}
