package producer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis"
)

const (
	// announceEvery is the least time between two announcements of stored jobs.
	announceEvery = 5 * time.Millisecond
	// announcePause follows one that has failed.
	announcePause = time.Second
	// Up to maxMarked queues are marked in each period of markEvery; see beforeJob.
	markEvery, maxMarked = 250 * time.Millisecond, 128
	// lastAnnounceWait limits the last one of a Shutdown. If it fails, a routine check finds the jobs.
	lastAnnounceWait = 5 * time.Second
)

var announceQueues = redis.NewScript(queueset.Announce).AllowReplay()

// announcer tells the workers of a set which queues have got jobs; see package queueset. One goroutine sends the
// announcements, one at a time, while there are any. Its methods do nothing on a nil announcer.
type announcer struct {
	client   *redis.Client
	set      queueset.Set
	failFast bool

	ctx     context.Context // done once the producer has stopped
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu struct {
		sync.Mutex
		owed    map[string]struct{} // the queues that have got jobs since their last announcement began
		sending []string            // those of the announcement that is under way
		busy    bool                // the goroutine runs
		proven  bool                // the server has accepted a registration

		marked      map[string]bool // the queues that were registered or marked since markedSince
		markedSince time.Time
	}
}

func newAnnouncer(c *redis.Client, set queueset.Set, failFast bool) *announcer {
	a := &announcer{client: c, set: set, failFast: failFast}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	a.mu.owed = map[string]struct{}{}
	a.mu.marked = map[string]bool{}
	return a
}

func (a *announcer) command(names []string) redis.RefusedWhole {
	cmd := announceQueues.Eval([]string{a.set.Names(), a.set.Wakeups()})
	for _, name := range names {
		cmd.Arg(name)
	}
	return redis.RefusedWhole{Cmd: cmd}
}

// register adds names to the set before the first job that s sends for them. It meets an outage as that job would.
func (a *announcer) register(ctx context.Context, s sender, names ...string) error {
	if a == nil || a.ctx.Err() != nil { // a stopped producer refuses the job
		return nil
	}

	err := batchhook.Retry(ctx, s, func() (again bool, err error) {
		cmd := a.command(names)
		if a.failFast {
			cmd.FailFast()
		}
		err = a.client.Do(ctx, cmd)
		reply, replied := errors.AsType[*redis.ServerError](err)
		return replied && (reply.Code == proxycode.Uncertain || reply.Code == proxycode.Unavailable && !a.failFast), err
	})
	if err != nil {
		return &fdengine.CallError{Fate: fdengine.NotSent, Cause: fmt.Errorf("enqueue: cannot add the queue's name to the set %q: %w", a.set, err)}
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	for _, name := range names {
		a.noteMarkedLocked(name)
	}
	a.mu.proven = true
	return nil
}

// registerAhead is register without the wait, for a job that will follow on the same server. It reports false
// if it has sent nothing, as it does until the server has accepted a registration.
func (a *announcer) registerAhead(name string) bool {
	a.mu.Lock()
	proven := a.mu.proven
	a.mu.Unlock()
	return proven && a.ctx.Err() == nil && a.mark(name)
}

// mark announces a queue without waking a worker, and reports whether the command was queued.
func (a *announcer) mark(name string) bool {
	return a.client.TrySubmit(redis.NewCmd("ZADD", a.set.Names(), "LT", 0, name).AllowReplay(), ignored{}) == nil
}

// ignored is the completion of a command whose failure the announcement after the job makes up for.
type ignored struct{}

func (ignored) Complete(fdengine.Command, error) {}

// beforeJob marks a queue that was not marked lately. A program that exits right after the job would not send its
// announcement. Workers check a marked queue twice, which covers the jobs that follow within markEvery.
func (a *announcer) beforeJob(name string) {
	a.mu.Lock()
	due := a.noteMarkedLocked(name)
	a.mu.Unlock()

	if due && a.ctx.Err() == nil {
		a.mark(name)
	}
}

// noteMarkedLocked reports whether name is new among the queues of the current period, and within their limit.
func (a *announcer) noteMarkedLocked(name string) bool {
	if time.Since(a.mu.markedSince) > markEvery {
		a.mu.markedSince = time.Now()
		clear(a.mu.marked)
	}
	if len(a.mu.marked) >= maxMarked || a.mu.marked[name] {
		return false
	}
	a.mu.marked[name] = true
	return true
}

// afterJob announces a queue that may have got a job, or is full.
func (a *announcer) afterJob(name string) {
	if a == nil {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.owed[name] = struct{}{}
	if !a.mu.busy && a.ctx.Err() == nil {
		a.mu.busy = true
		a.running.Go(a.run)
	}
}

// run sends announcements until none is owed, or the producer stops.
func (a *announcer) run() {
	for err := error(nil); a.next(err); {
		began := time.Now()
		err = a.send(a.ctx, a.mu.sending) // only this goroutine changes it

		pause := announceEvery - time.Since(began)
		if err != nil {
			pause = announcePause
		}
		ctxtime.Sleep(a.ctx, pause)
	}
}

// next moves the owed names to the next announcement, and reports whether to send that. last is the error of
// the previous one, which is repeated unless that is futile.
func (a *announcer) next(last error) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if last != nil && !refused(last) && !errors.Is(last, fdengine.ErrClosed) {
		for _, name := range a.mu.sending {
			a.mu.owed[name] = struct{}{}
		}
	}

	a.mu.busy = len(a.mu.owed) > 0 && a.ctx.Err() == nil
	if a.mu.busy {
		a.mu.sending = slices.AppendSeq(a.mu.sending[:0], maps.Keys(a.mu.owed))
		clear(a.mu.owed)
	}
	return a.mu.busy
}

func (a *announcer) send(ctx context.Context, names []string) error {
	errs := make([]error, (len(names)+queueset.MaxAnnounced-1)/queueset.MaxAnnounced)
	var sending sync.WaitGroup
	for i, some := range slices.Collect(slices.Chunk(names, queueset.MaxAnnounced)) {
		sending.Go(func() { errs[i] = a.client.Do(ctx, a.command(some)) })
	}
	sending.Wait()
	return errors.Join(errs...)
}

// stop ends the goroutine, and returns the names that it has not announced.
func (a *announcer) stop() (owed []string) {
	a.mu.Lock()
	a.cancel()
	a.mu.Unlock()
	a.running.Wait()

	a.mu.Lock()
	defer a.mu.Unlock()
	owed = slices.Collect(maps.Keys(a.mu.owed))
	clear(a.mu.owed)
	return owed
}

// shutdown sends the last announcement, and waits for it.
func (a *announcer) shutdown(ctx context.Context) {
	if a == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, lastAnnounceWait)
	defer cancel()
	if owed := a.stop(); a.send(ctx, owed) != nil {
		a.submit(owed)
	}
}

// close sends the last announcement, without waiting for it.
func (a *announcer) close() {
	if a != nil {
		a.submit(a.stop())
	}
}

func (a *announcer) submit(names []string) {
	for some := range slices.Chunk(names, queueset.MaxAnnounced) {
		_ = a.client.TrySubmit(a.command(some), ignored{})
	}
}
