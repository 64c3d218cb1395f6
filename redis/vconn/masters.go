package vconn

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// Any master of a cluster can serve a login or a command without a key, so a stalled master must
// not delay these. An idempotent operation moves to another master when the first is slow. Any
// other operation is sent once, to a master that has just answered.

const (
	// slowMasterDelay is how long to wait for a master's reply before trying another master.
	slowMasterDelay = 200 * time.Millisecond
	// recentAnswerAge is how long after a reply a master counts as responsive. It saves a busy client from
	// sending a PING before each command.
	recentAnswerAge = 2 * time.Millisecond
)

// masterStep is an operation, such as a command or a login check, that runs on the given master. It
// must return when ctx is done.
type masterStep func(ctx context.Context, master *redis.Client) error

// candidates returns the masters of a cluster in the order in which to try them. The preferred one
// comes first, unless it is down or has an overdue reply.
func candidates(client, preferred *redis.Client) []*redis.Client {
	all := client.Masters()
	i := max(slices.Index(all, preferred), 0)
	all = slices.Concat(all[i:], all[:i])
	i = slices.IndexFunc(all, responsive)
	if i > 0 {
		all = slices.Concat(all[i:], all[:i])
	}
	return all
}

func responsive(master *redis.Client) bool {
	s := master.Engine().Stats()
	return s.OldestAge < slowMasterDelay && s.Outage == 0
}

// pickMaster returns a master of a cluster, preferably a responsive one whose last dial did not
// fail. It passes over the masters in avoid, and returns the first of them if there is no other.
func pickMaster(client *redis.Client, avoid ...*redis.Client) *redis.Client {
	others := slices.DeleteFunc(candidates(client, client.MasterOf(nil)), func(m *redis.Client) bool { return slices.Contains(avoid, m) })
	if len(others) == 0 {
		return avoid[0]
	}
	i := slices.IndexFunc(others, func(m *redis.Client) bool { return !vconnhook.MasterOf(m).DialFailed() && responsive(m) })
	return others[max(i, 0)]
}

// masterRefused reports whether err is a refused login or a bad certificate, which may be the fault
// of one master.
func masterRefused(err error) bool { return pool.IsPermanent(err) || loginRefused(err) }

// pong is the result of a PING to a master. An error reply counts as an answer.
type pong struct {
	master *redis.Client
	err    error
}

func ping(ctx context.Context, master *redis.Client, results chan<- pong) {
	results <- pong{master, master.Do(ctx, single("PING"))}
}

// firstToAnswer pings the masters in order and returns the first that answers. It starts the next
// PING when one fails or is slow.
func firstToAnswer(ctx context.Context, masters []*redis.Client) (*redis.Client, error) {
	if len(masters) == 1 {
		return masters[0], nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan pong, len(masters))
	for asked, failed := 0, 0; ; {
		if asked < len(masters) {
			go ping(ctx, masters[asked], results)
			asked++
		}
		select {
		case p := <-results:
			if p.err == nil {
				return p.master, nil
			}
			failed++
			if failed == len(masters) {
				return nil, notSent(p.err)
			}
		case <-time.After(slowMasterDelay):
		}
	}
}

// withoutKey calls the step function to run a command that any master of a cluster can serve.
func (w *worker) withoutKey(client *redis.Client, spec fdengine.Spec, step masterStep) error {
	if spec.Class == fdengine.Replay && !spec.Opaque { // not scripts: a slow one would be retried on every master, and block each in turn
		return w.onAnyMaster(client, step)
	}
	return w.onAnswering(client, client.MasterOf(nil), step)
}

// onAnswering calls the step function once, on the preferred master if it is responsive and
// otherwise on another.
func (w *worker) onAnswering(client, preferred *redis.Client, step masterStep) error {
	master, err := w.answering(client, preferred)
	if err != nil {
		return err
	}
	if err = step(w.ctx, master); err == nil {
		w.dialer.answered.note(master)
	}
	return err
}

// answering returns a master of a cluster that has just answered.
func (w *worker) answering(client, preferred *redis.Client) (*redis.Client, error) {
	masters := candidates(client, preferred)
	w.waitFor(false, masters[0])
	if w.dialer.answered.has(masters[0]) {
		return masters[0], nil
	}
	master, err := firstToAnswer(w.ctx, masters)
	if err == nil {
		w.dialer.answered.note(master)
		w.waitFor(false, master)
	}
	return master, err
}

// masterFor returns the master from which to borrow a dedicated connection for a command with the
// given key. For a nil key it returns a responsive master.
func (w *worker) masterFor(key []byte) (*redis.Client, error) {
	if key != nil || !w.cluster {
		return w.masterOf(key), nil
	}
	return w.answering(w.backend.client, pickMaster(w.backend.client))
}

// borrowFor is borrow for a command with the given key. If that is nil and master refuses the
// connection, it tries one other master of the cluster.
func (w *worker) borrowFor(key []byte, master *redis.Client) (*link, error) {
	l, err := w.borrow(master)
	if key != nil || !w.cluster || !masterRefused(err) {
		return l, err
	}
	other, _ := w.answering(w.backend.client, pickMaster(w.backend.client, master))
	if other == nil || other == master {
		return nil, err
	}
	return w.borrow(other)
}

// onAnyMaster calls the step function, which must be idempotent, on client's server. On a cluster
// it cancels the call and repeats it on another master whenever the current one is slow. It also
// repeats it after the first refusal, so a wrong password costs two attempts in a cluster of any size,
// and after the first loss of a dedicated connection.
func (w *worker) onAnyMaster(client *redis.Client, step masterStep) error {
	if client.Engine() != nil {
		w.waitFor(false, client)
		return step(w.ctx, client)
	}
	var refusing, lost *redis.Client
	// The wait doubles with each change of master, so that an operation that is slow on every
	// master still finishes.
	for master, wait := pickMaster(client), slowMasterDelay; ; wait *= 2 {
		w.waitFor(false, master)
		ctx, cancel := context.WithCancelCause(w.ctx)
		slow := master
		timer := time.AfterFunc(wait, func() { cancel(awaitOvertaken(ctx, client, slow)) })
		err := step(ctx, master)
		timer.Stop()
		cancel(nil)
		next, ok := errors.AsType[overtaken](context.Cause(ctx))
		if err != nil && refusing == nil && masterRefused(err) {
			refusing = master
			next.by = pickMaster(client, refusing, lost)
			ok = next.by != refusing
		} else if !ok && lost == nil && errors.Is(err, errLinkLost) {
			lost = master
			next.by, ok = pickMaster(client, lost, refusing), true
		}
		if err == nil || !ok {
			return err
		}
		master = next.by
	}
}

// overtaken is the cause with which an operation on one master is canceled when that master is
// unresponsive and another one answers.
type overtaken struct{ by *redis.Client }

func (overtaken) Error() string { return "another master answers sooner" }

// awaitOvertaken pings the masters until another master answers before the slow one, and returns an
// [overtaken] that names that master. If ctx is done first, it returns ctx.Err().
func awaitOvertaken(ctx context.Context, client, slow *redis.Client) error {
	for {
		if master, err := firstToAnswer(ctx, candidates(client, slow)); err == nil && master != slow {
			return overtaken{master}
		}
		select {
		case <-time.After(slowMasterDelay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// recentAnswers records the masters that have answered within the last recentAnswerAge interval.
type recentAnswers struct {
	mu struct {
		sync.Mutex
		masters []*redis.Client
		until   time.Time // when the whole list expires
	}
}

func (r *recentAnswers) note(master *redis.Client) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.After(r.mu.until) {
		r.mu.masters, r.mu.until = nil, now.Add(recentAnswerAge)
	}
	if !slices.Contains(r.mu.masters, master) {
		r.mu.masters = append(r.mu.masters, master)
	}
}

func (r *recentAnswers) has(master *redis.Client) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.mu.masters, master) && time.Now().Before(r.mu.until)
}
