package wire

import "cmp"

// check validates the values of a request.
func check(q Request) error {
	switch q := q.(type) {
	case Submit:
		return cmp.Or(q.Validate(), checkRequestID(q.Replace))
	case ListNoOutput:
		return check(List(q))
	case List:
		if q.Retrying && q.State != "" && q.State != Waiting {
			return Refuse(Invalid, "state is %.20q: only waiting jobs wait for a retry", q.State)
		}
		return within("COUNT", int64(q.Count), 0, MaxCount)
	case Lease:
		return cmp.Or(
			checkQueue(q.Queue),
			within("worker name length", int64(len(q.Worker)), 0, MaxID),
			within("count", int64(q.Count), 1, MaxCount),
			within("lease-ms", q.For.Milliseconds(), 1, MaxLease.Milliseconds()),
			within("wait-ms", q.Wait.Milliseconds(), 0, MaxWait.Milliseconds()))
	case LeaseOnce:
		return cmp.Or(check(q.Lease), checkRequestID(q.ID))
	case Renew:
		return within("lease-ms", q.For.Milliseconds(), 1, MaxLease.Milliseconds())
	case Finish:
		return within("output length", int64(len(q.Output)), 0, MaxOutput)
	case Abort:
		return check(Finish{Output: q.Output})
	case LeaseNext:
		return q.check()
	case WithReason:
		return q.check()
	case RetryOnce:
		return checkRequestID(q.RequestID)
	case Pause:
		return cmp.Or(checkQueue(q.Queue), checkRequestID(q.RequestID))
	case Retain:
		return q.check()
	case Bulk:
		return q.check()
	case Snooze:
		return checkDelay(q.Delay)
	case FailAfter:
		return cmp.Or(check(Finish{Output: q.Output}), checkDelay(q.Delay))
	case Reschedule:
		if Millis(q.Due) < 0 {
			return Refuse(Invalid, "due is before 1970")
		}
		return checkRequestID(q.RequestID)
	case CancelOnce:
		return checkRequestID(q.RequestID)
	case Limit:
		return q.check()
	case GetLimits:
		return checkQueue(q.Queue)
	case SetLimits:
		return Limit{q.Queue, q.Over(QueueLimits{}), q.RequestID}.check()
	case Unwatch:
		return within("the number of ids", int64(len(q.IDs)), 1, MaxCount)
	case Join:
		return cmp.Or(within("name length", int64(len(q.Name)), 1, MaxID),
			within("info length", int64(len(q.Info)), 0, MaxInfo))
	}
	return nil
}

func checkQueue(name string) error   { return within("queue name length", int64(len(name)), 1, MaxID) }
func checkRequestID(id string) error { return within("request ID length", int64(len(id)), 0, MaxID) }

func within(what string, n, low, high int64) error {
	if n < low || n > high {
		return Refuse(Invalid, "%s is %d: want %d to %d", what, n, low, high)
	}
	return nil
}
