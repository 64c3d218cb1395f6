package queue

// timers holds the delayed, the running and the ended jobs, each in order of expiry. The lists are
// separate, so that an outage needs to visit only the running jobs. It does not move a due time,
// and it moves the expiry of all ended jobs alike, which counters.outages records.
type timers [3]priorityQueue

func newTimers() timers {
	return timers{newPriorityQueue(earlier), newPriorityQueue(earlier), newPriorityQueue(earlier)}
}

func (s *State) timersOf(kind listKind) *priorityQueue { return &s.timers[kind-delayedList] }

// timerList returns the list for the job's timer.
func (j *job) timerList() listKind {
	switch j.state {
	case waiting:
		return delayedList
	case running:
		return runningList
	}
	return endedList
}

// timeOf returns j.at in Unix milliseconds.
func (c *counters) timeOf(j *job) int64 {
	if j.in == endedList {
		return j.at + c.outages
	}
	return j.at
}

// firstTimer returns the job whose timer expires first, or nil, and when it does. Timers that expire
// together fire in the order of their jobs' indexes, whatever their kind. Replays depend on that.
func (s *State) firstTimer() (first *job, at int64) {
	for i := range s.timers {
		list := &s.timers[i]
		if list.len() == 0 {
			continue
		}

		j := list.first()
		expiry := s.timeOf(j)
		if first == nil || expiry < at || expiry == at && j.index < first.index {
			first, at = j, expiry
		}
	}
	return first, at
}
