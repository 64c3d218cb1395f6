package vconn

import (
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// If a proxy passes on a demoted server's refusal of a script, the client's next command reaches the
// new primary. There BullMQ marks the job as failed that the script was to complete. So the script
// gets a second attempt. It has changed no key, but may have published, so this is only for a client
// that accepts resends: one without Dialer.ErrorReplies.
//
// A script can return any error after it has written, even in the server's words. So the reply is
// believed only if a new connection reaches another server than the one that sent it.

const (
	// maxServerProbes is how many PINGs it takes to reach a new connection: one retires the old
	// connection, and the next may still be written to it.
	maxServerProbes = 3
	// reconnectGap is the least time between the reconnects that refused scripts force on one backend.
	reconnectGap = time.Second
)

// scriptsToResend returns the index of the unit from which on the step x is to run again, or
// len(units) if there is none. It may wait for a new primary.
func (w *worker) scriptsToResend(x *exchange, units []unit, replies []byte) int {
	if x.server == nil {
		return len(units)
	}
	from := demotedTail(units, replies)
	if from == len(units) {
		return len(units)
	}
	if !w.primaryMoved(x.server) {
		w.refusalLasts = true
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
	tried := w.resent > 0 || w.refusalLasts
	return acceptsResends && !tried && w.held == nil && !w.muted && !w.cluster
}

// noteAcceptedWrite ends a lasting refusal if the step that has just run data wrote without an error.
// A read or a SELECT shows nothing, since a demoted server accepts those.
func (w *worker) noteAcceptedWrite(data []byte) {
	if w.refusalLasts && !hasError(w.reply) && unsafeToRetry(data) {
		w.refusalLasts = false
	}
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
	if w.x.server == nil || !hasError(w.reply) {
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

// primaryMoved replaces the shared connection if it is the one on which refuser answered. It reports
// whether the connection then leads to another server.
func (w *worker) primaryMoved(refuser *serverID) bool {
	b := w.backend
	w.waitFor(false, b.client)

	for range maxServerProbes {
		probe := serverProbe{single("PING"), b, refuser}
		probe.spec.Class = fdengine.NoRetry
		probe.shared = &b.shared
		if b.client.Do(w.ctx, probe) != nil {
			return false
		}
		if probe.server != refuser {
			return !sameProcess(*probe.server, *refuser)
		}
	}
	return false
}

// serverProbe is a PING that shows which server the shared connection reaches.
type serverProbe struct {
	*exchange
	backend *backend
	refuser *serverID
}

// Verdict implements fdengine.Verdicter. It retires the connection of the refusal. The engine has kept
// that one if the reply did not name a line of the script, as for FCALL.
func (p serverProbe) Verdict([]byte, bool) fdengine.Verdict {
	b := p.backend
	last := b.retired.Load()
	tooSoon := last != nil && time.Since(*last) < reconnectGap
	if b.shared.Load() != p.refuser || tooSoon {
		// A delivered reply would end the engine's backoff, and a lasting refusal would cost a dial for
		// each script. The PING is NoRetry, so this verdict causes no retry.
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanMaybe}
	}

	b.retired.Store(new(time.Now()))
	return fdengine.Verdict{Conn: fdengine.Retire, Err: errScriptRefused}
}

var errScriptRefused = errors.New("the server refused a script with READONLY")
