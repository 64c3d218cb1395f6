package queue

import (
	"fmt"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// grant records the jobs leased by a LEASE with a request id, so that a repeat gets the same jobs.
// A job leaves the grant when it is finished, canceled, retried, forgotten or leased by another
// request. The grant is deleted with its last job.
type grant struct {
	id   string
	jobs []*job
}

// Granted reports whether a LEASE with this id would be answered with its earlier result.
func (s *State) Granted(id string) bool { return s.grants[id] != nil }

func (s *State) lease(q wire.LeaseNext) (leased []*job) {
	if g := s.grants[q.ID]; g != nil {
		return s.replay(g, q.For)
	}
	if q.Finish != nil && s.entryLeased >= maxLeased { // cap the total that the finish-and-lease requests of one log entry lease
		return nil
	}
	for size := 0; len(leased) < q.Count && size < maxLeased; {
		from := s.nextQueue(&q)
		if from == nil {
			break
		}
		j := s.willChange(from.ready.first())
		s.last++
		if s.version >= 3 {
			from.served = s.last
		}
		d := j.edit()
		d.token = s.last
		d.worker = intern(q.Worker)
		d.started = s.stamp()
		d.rescheduled = false
		s.countStart(from)
		if !d.unconfirmed {
			j.runs++
		}
		d.unconfirmed = q.Confirm && j.runs >= j.tries
		s.detach(j)
		s.attach(j, q.ID)
		s.startRun(j, q.Timeout.Milliseconds(), q.Grace.Milliseconds())
		s.hold(j, q.For)
		leased = append(leased, j)
		size += s.leasedSize(j)
		s.entryLeased += s.leasedSize(j)
	}
	return leased
}

// leasedSize returns the number of bytes that a job counts toward the size limit of a reply,
// maxLeased.
func (s *State) leasedSize(j *job) int {
	if s.version < 5 {
		return j.size(payload)
	}
	return j.replySize()
}

// recordSize bounds the bytes of a job in a reply, without its payload, output and errors.
func (j *job) recordSize() int {
	return recordOverhead + len(j.id) + len(j.queue.Name) + len(j.view().worker.String())
}

// nextQueue returns the least recently served of the request's queues that have a job ready, or nil.
func (s *State) nextQueue(q *wire.LeaseNext) *queue {
	next := s.readyQueue(q.Queue)
	for _, name := range q.Queues {
		if other := s.readyQueue(name); other != nil && (next == nil || other.served < next.served) {
			next = other
		}
	}
	return next
}

func (s *State) readyQueue(name string) *queue {
	if q := s.queues[name]; q != nil && q.ready.len() > 0 && !s.paused[name] && s.withinLimits(q) {
		return q
	}
	return nil
}

// replay answers a repeated LEASE whose first reply was lost. The jobs have not run, so their
// leases restart, even if they have expired. The exception is an expired job whose queue is now at
// its limit of running jobs: it waits again, and the try is not counted.
func (s *State) replay(g *grant, d time.Duration) (leased []*job) {
	slices.SortFunc(g.jobs, func(a, b *job) int { // restore the order, which snapshots do not keep
		if before(a, b) {
			return -1
		}
		return 1
	})
	for _, j := range slices.Clone(g.jobs) {
		s.willChange(j)
		if s.lostSlot(j) {
			s.releaseLease(j, s.now)
			continue
		}
		s.restartRun(j)
		s.hold(j, d)
	}
	return g.jobs
}

// appendLeased appends the same bytes as wire.AppendJobs, but loads the payload and output of only
// one job at a time.
func (s *State) appendLeased(dst []byte, jobs []*job) []byte {
	if s.entry.quiet {
		jobs = nil
	}
	dst = resp.AppendArrayHeader(dst, len(jobs))
	for _, j := range jobs {
		r := j.record(j.queue.Name)
		r.Payload, r.Output = s.borrowValue(j, payload), s.borrowValue(j, output)
		dst = wire.AppendRecord(dst, &r)
	}
	return dst
}

func (s *State) attach(j *job, id string) {
	if id == "" {
		return
	}
	g := s.grants[id]
	if g == nil {
		g = &grant{id: id}
		s.grants[id] = g
	}
	j.edit().grant, g.jobs = g, append(g.jobs, j)
}

// detach deletes the job's run deadline, and removes the job from the stored result (grant) of its
// latest LEASE request.
func (s *State) detach(j *job) {
	delete(s.deadlines, j.id)
	g := j.view().grant
	if g == nil {
		return
	}
	i := slices.Index(g.jobs, j)
	j.edit().grant, g.jobs = nil, slices.Delete(g.jobs, i, i+1)
	if len(g.jobs) == 0 {
		delete(s.grants, g.id)
	}
}

// hold starts or extends the job's lease for d, but not beyond the deadline of the run, if it has
// one.
func (s *State) hold(j *job, d time.Duration) {
	until := s.now + d.Milliseconds()
	if limit, ok := s.deadlines[j.id]; ok {
		until = min(until, limit.at)
	}
	s.setTimer(j, running, until)
}

// leased returns the job if token is the token of its latest lease. A match proves that the worker
// received the job, so the lease becomes confirmed. The lease may have expired: the worker may
// still renew or finish the job until another worker leases it.
func (s *State) leased(id string, token uint64) (*job, error) {
	if j := s.willChange(s.find(id)); j != nil && token != 0 && j.view().token == token {
		if j.view().unconfirmed {
			s.restartRun(j)
		}
		j.edit().unconfirmed = false
		return j, nil
	}
	return nil, wire.Refuse(wire.Stale, "the lease is lost: it expired, or the job finished or was canceled")
}

// lostSlot reports whether the job's lease has expired and cannot be resumed, because its queue is
// at its limit of running jobs.
func (s *State) lostSlot(j *job) bool { return j.state != running && !s.hasSlot(j.queue) }

func (s *State) renew(q wire.Renew) error {
	if j := s.find(q.ID); j != nil && j.view().token == q.Token && s.lostSlot(j) {
		return wire.Refuse(wire.Stale, "the lease has expired, and the queue is at its limit of running jobs")
	}
	j, err := s.leased(q.ID, q.Token)
	if err == nil && s.timedOut(j) {
		return wire.Refuse(wire.Stale, "the run has timed out")
	}
	if err == nil {
		s.hold(j, q.For)
	}
	return err
}

// expire ends a lease that was not renewed.
func (s *State) expire(j *job) {
	if j.view().unconfirmed { // the job has not run, so the next lease reuses the try
		s.ready(j)
		return
	}
	if s.timedOut(j) {
		s.timeOut(j)
		return
	}
	reason := fmt.Appendf(nil, "the lease of worker %q ended", j.view().worker)
	s.countFailure(j, reason, "")
	if j.runs < j.tries {
		s.ready(j)
		return
	}
	s.setValue(j, output, reason)
	token := j.view().token
	s.end(j, failed)
	if j.view().grant != nil { // no other worker will run the job, so its worker may still renew or finish it
		j.edit().token = token
	}
}
