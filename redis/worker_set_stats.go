package redis

import "sync"

// maxCountedQueues bounds Stats.Queues, and with it the series of a metric.
const maxCountedQueues = 100

// otherQueues is the key of the further queues in Stats.Queues. The key of a stream has braces.
const otherQueues = "other"

// queueCounters has the counters of the queues that a client's QueueWorkers have served.
type queueCounters struct {
	mu    sync.Mutex
	byKey map[string]*consumerCounters
}

// counters returns the counters for the queue with that stream.
func (q *queueCounters) counters(key string) *consumerCounters {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byKey == nil {
		q.byKey = map[string]*consumerCounters{}
	}

	if q.byKey[key] == nil && len(q.byKey) >= maxCountedQueues {
		key = otherQueues
	}
	if q.byKey[key] == nil {
		q.byKey[key] = new(consumerCounters)
	}
	return q.byKey[key]
}

func (q *queueCounters) stats() map[string]ConsumerStats {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.byKey) == 0 {
		return nil
	}

	stats := make(map[string]ConsumerStats, len(q.byKey))
	for key, counters := range q.byKey {
		stats[key] = counters.stats()
	}
	return stats
}
