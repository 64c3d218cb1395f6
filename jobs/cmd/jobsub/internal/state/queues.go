package state

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// QueueMark is a queue of a set for which the input has a job.
type QueueMark struct {
	Target string // as in Place.Name
	Queue  string
	Mark   string // like Place.Mark, before the first job for this queue
}

// AddQueue records q with the next write. That must precede the first job for the queue.
func (e *Evidence) AddQueue(q QueueMark) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.queues = append(e.mu.queues, q)
}

// Queues returns the queues that earlier runs have recorded for a target. e may be nil.
func (e *Evidence) Queues(target string) (queues []QueueMark) {
	if e == nil {
		return nil
	}
	for _, q := range e.j.past.queues {
		if q.Target == target {
			queues = append(queues, q)
		}
	}
	return queues
}

func (q QueueMark) append(b []byte) []byte {
	return fmt.Appendf(b, "q=%s,%s,%s", url.QueryEscape(q.Target), url.QueryEscape(q.Queue), url.QueryEscape(q.Mark))
}

func decodeQueueMark(value string) (q QueueMark, _ error) {
	parts := strings.Split(value, ",")
	if len(parts) != 3 {
		return q, errors.New("no queue")
	}

	var errs [3]error
	q.Target, errs[0] = url.QueryUnescape(parts[0])
	q.Queue, errs[1] = url.QueryUnescape(parts[1])
	q.Mark, errs[2] = url.QueryUnescape(parts[2])
	return q, errors.Join(errs[:]...)
}
