package vconn

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// Any master of a cluster can serve a login or a command without a key, so one that has stopped must
// not hold them up. An idempotent step moves to another master when its own is slow. Any other step
// is sent once, to a master that has just answered.

const (
	// patience is how long a master may be silent before another one is asked.
	patience = 200 * time.Millisecond
	// justNow is how long a reply shows that its master answers, which saves a busy client the PING.
	justNow = 2 * time.Millisecond
)

// masterStep is a step that runs on one master, until ctx ends.
type masterStep func(ctx context.Context, master *redis.Client) error

// candidates returns the masters of a cluster in the order in which to try them: first the preferred
// one, unless it owes a reply or is down.
func candidates(client, preferred *redis.Client) []*redis.Client {
	all := client.Masters()
	i := max(slices.Index(all, preferred), 0)
	all = slices.Concat(all[i:], all[:i])
	if i = slices.IndexFunc(all, responsive); i > 0 {
		all = slices.Concat(all[i:], all[:i])
	}
	return all
}

func responsive(master *redis.Client) bool {
	s := master.Engine().Stats()
	return s.OldestAge < patience && s.Outage == 0
}

// pong is the result of a PING to a master. An error reply counts as an answer.
type pong struct {
	master *redis.Client
	err    error
}

func ping(ctx context.Context, master *redis.Client, results chan<- pong) {
	results <- pong{master, master.Do(ctx, single("PING"))}
}

// firstToAnswer asks the masters in turn, without waiting long for any of them.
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
			if failed++; failed == len(masters) {
				return nil, notSent(p.err)
			}
		case <-time.After(patience):
		}
	}
}

// withoutKey runs the step of a command that any master of a cluster can serve.
func (w *worker) withoutKey(client *redis.Client, spec fdengine.Spec, step masterStep) error {
	if spec.Class == fdengine.Replay && !spec.Opaque { // a slow script must not occupy each master in turn
		return w.onAnyMaster(client, step)
	}
	return w.onAnswering(client, client.MasterOf(nil), step)
}

// onAnswering runs a step once, on the preferred master if that answers.
func (w *worker) onAnswering(client, preferred *redis.Client, step masterStep) error {
	master, err := w.answering(client, preferred)
	if err != nil {
		return err
	}
	if err = step(w.ctx, master); err == nil {
		w.dialer.heard.note(master)
	}
	return err
}

// answering returns a master of a cluster that has just answered.
func (w *worker) answering(client, preferred *redis.Client) (*redis.Client, error) {
	masters := candidates(client, preferred)
	if w.waitFor(false, masters[0]); w.dialer.heard.has(masters[0]) {
		return masters[0], nil
	}
	master, err := firstToAnswer(w.ctx, masters)
	if err == nil {
		w.dialer.heard.note(master)
		w.waitFor(false, master)
	}
	return master, err
}

// masterFor returns the master for a link that will carry a command with a key, or with none.
func (w *worker) masterFor(key []byte) (*redis.Client, error) {
	if key != nil || !w.cluster {
		return w.masterOf(key), nil
	}
	return w.answering(w.backend.client, w.masterOf(nil))
}

// onAnyMaster runs an idempotent step on the server of client, or on one master after another.
func (w *worker) onAnyMaster(client *redis.Client, step masterStep) error {
	if client.Engine() != nil {
		w.waitFor(false, client)
		return step(w.ctx, client)
	}
	// The wait doubles with each move, so that a step that is slow on every master still finishes.
	for master, wait := candidates(client, client.MasterOf(nil))[0], patience; ; wait *= 2 {
		w.waitFor(false, master)
		ctx, cancel := context.WithCancelCause(w.ctx)
		slow := master
		timer := time.AfterFunc(wait, func() { cancel(awaitOvertaken(ctx, client, slow)) })
		err := step(ctx, master)
		timer.Stop()
		cancel(nil)
		next, ok := errors.AsType[overtaken](context.Cause(ctx))
		if err == nil || !ok {
			return err
		}
		master = next.by
	}
}

// overtaken cancels a step whose master is silent while another one answers.
type overtaken struct{ by *redis.Client }

func (overtaken) Error() string { return "another master answers sooner" }

// awaitOvertaken returns overtaken, or the error of ctx.
func awaitOvertaken(ctx context.Context, client, slow *redis.Client) error {
	for {
		if master, err := firstToAnswer(ctx, candidates(client, slow)); err == nil && master != slow {
			return overtaken{master}
		}
		select {
		case <-time.After(patience):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// recentAnswers remembers the masters that have answered just now.
type recentAnswers struct {
	mu struct {
		sync.Mutex
		masters []*redis.Client
		until   time.Time // when all of them are forgotten
	}
}

func (r *recentAnswers) note(master *redis.Client) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.After(r.mu.until) {
		r.mu.masters, r.mu.until = nil, now.Add(justNow)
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
