package vconn

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// If a proxy passes on a demoted server's refusal of a script, the client's next command reaches the
// new primary. There BullMQ marks the job as failed that the script was to complete. So the script
// gets a second attempt. It has changed no key, but may have published, so this is only for a client
// that accepts resends: one without Dialer.ErrorReplies.
//
// A script can return any error after it has written, even in the server's words. So the reply is
// believed only if a new connection reaches another server than the one that sent it.

const (
	// maxServerProbes is how many PINGs a search takes at most: one shows that the old connection is
	// still in use, and the first after its eviction may still be written to it.
	maxServerProbes = 3
	// searchGap is how long a backend passes refusals on after a search that found no other primary.
	searchGap = time.Second
)

// scriptsToResend returns the index of the unit from which on the step x is to run again, or
// len(units) if there is none. It may wait for a new primary.
func (w *worker) scriptsToResend(x *exchange, units []unit, replies []byte) int {
	if x.answerer == nil {
		return len(units)
	}
	from := demotedTail(units, replies)
	if from == len(units) || !w.primaryMoved(x.answerer) {
		return len(units)
	}

	w.counters.resent.Add(1)
	w.resent = len(x.request)
	w.tested = 0
	w.groupSize = min(w.groupSize, firstGroup) // refusals say nothing about the size of replies
	return from
}

// mayResendScripts reports whether the client and its current step qualify for a second attempt.
func (w *worker) mayResendScripts() bool {
	acceptsResends := w.proxied && !w.dialer.ErrorReplies
	return acceptsResends && w.resent == 0 && w.held == nil && !w.muted && !w.cluster
}

// demotedTail returns the index of the first of the trailing units that can run again in order, since
// each was refused or only reads. It returns len(units) unless they include a script that was refused as
// on a replica, and all such scripts.
func demotedTail(units []unit, replies []byte) int {
	from, hasScript := len(units), false
	for i, u := range units {
		reply := nextReplies(&replies, u.frames())
		switch {
		case u.keepsRefusal() && errorContains(reply, demotionText):
			from = min(from, i)
			hasScript = true
		case !u.has(opaque) && refusedWhole(u, reply):
			from = min(from, i)
		case !u.has(writes | irrevocable):
		case hasScript:
			return len(units) // u has run, and must not overtake the script
		default:
			from = len(units)
		}
	}

	if !hasScript {
		return len(units)
	}
	return from
}

// refusedWhole reports whether reply shows that u, which is no script, did not run and may be retried.
func refusedWhole(u unit, reply []byte) bool {
	if !hasError(reply) {
		return false
	}
	v := redis.JudgeAll(reply, u.frames(), u.has(inTx))
	return v.Then == fdengine.RetryHere && v.Ran == fdengine.RanNo
}

// holdBackScripts takes the requests that get a second attempt out of the plain step that has just run
// data, a group of scripts. It returns the length of the others.
func (w *worker) holdBackScripts(data []byte) int {
	if w.x.answerer == nil || !hasError(w.reply) {
		return len(data)
	}

	var units []unit
	for r := range requests(data) {
		units = append(units, w.unitOf(&r))
	}
	from := w.scriptsToResend(&w.x, units, w.reply)

	rest := unanswered{units: units, data: data, replies: w.reply}
	for range from {
		rest.pop()
	}
	w.reply = w.reply[:len(w.reply)-len(rest.replies)]
	return len(data) - len(rest.data)
}

// primaryMoved reports whether the primary has left the server of refuser, the connection on which a
// script was refused. It searches first, unless that has just been in vain.
func (w *worker) primaryMoved(refuser *connInfo) bool {
	b := w.backend
	if !b.refusalLasts() {
		w.waitFor(false, b.client)
		b.searchPrimary(w.ctx, refuser)
	}
	return b.hasLeft(refuser)
}

// searchPrimary waits for the shared connection to be replaced, if it is refuser and there is a better one.
func (b *backend) searchPrimary(ctx context.Context, refuser *connInfo) {
	// The engine reconnects by itself if the reply named a line of the script, unlike that to FCALL.
	if b.staysOn(ctx, refuser) {
		select {
		case b.searching <- struct{}{}:
			defer func() { <-b.searching }()
		case <-ctx.Done():
			return
		}
		b.leaveRefuser(ctx, refuser)
	}

	if ctx.Err() == nil && !b.hasLeft(refuser) {
		b.searchedInVain.Store(new(time.Now()))
	}
}

// leaveRefuser replaces refuser if a new connection reaches a primary. It does nothing if
// another client's search has just settled that.
func (b *backend) leaveRefuser(ctx context.Context, refuser *connInfo) {
	if b.refusalLasts() || b.shared.Load() != refuser {
		return
	}

	vconnhook.MasterOf(b.client).LeaveReplica(ctx)
	for range maxServerProbes - 1 {
		if !b.staysOn(ctx, refuser) {
			return
		}
	}
}

// staysOn sends a PING, which waits for a reconnect. It reports whether refuser is still in use.
func (b *backend) staysOn(ctx context.Context, refuser *connInfo) bool {
	return b.client.Do(ctx, single("PING")) == nil && b.shared.Load() == refuser
}

// hasLeft reports whether a shared connection that is newer than refuser has reached another server.
func (b *backend) hasLeft(refuser *connInfo) bool {
	latest := b.shared.Load()
	return latest != nil && latest.created.After(refuser.created) && !sameProcess(latest.server, refuser.server)
}

func (b *backend) refusalLasts() bool {
	last := b.searchedInVain.Load()
	return last != nil && time.Since(*last) < searchGap
}
