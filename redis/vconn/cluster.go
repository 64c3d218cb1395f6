package vconn

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/framing"
	"github.com/fdengine/fullduplex/redis/internal/keyspace"
)

// scatter runs the leading requests of data that need no connection state, in parallel on a
// cluster, and returns their length in bytes. It stops before a request that could overtake an
// earlier one, or that needs its reply.
func (w *worker) scatter(data []byte) (n int, err error) {
	var (
		cmds      []*redis.Cmd
		slots     slotUsers
		sent      sources
		masters   []*redis.Client
		movable   bool // there is a single command, and any master can run it
		writesKey bool // a command writes a key
	)
	for r := range requests(data) {
		if w.resolve(&r) != nil && n > 0 {
			break
		}
		key, keyed := r.Key()
		dedicated := w.needsLink(&r) && !r.Spread
		// PUBLISH can run on any master. It is routed by channel only to keep messages in order.
		anywhere := !r.Spread && (!keyed || r.Name == "PUBLISH" && !w.dialer.answered.has(w.masterOf(key)))
		// An unknown command without arguments has no key to route by.
		anywhere = anywhere || r.Name == "" && r.Opaque && framing.Count(r.Frame) == 1
		alone := dedicated || anywhere || r.Spread
		if n > 0 && (alone || !stateless(&r) || len(cmds) >= max(w.groupSize, 1)) {
			break
		}
		pipelined := len(r.Frame) < len(data)
		if pipelined && (!slots.admit(cluster.Slot(key), &r) || w.awaitsSource(&sent, &r)) {
			break
		}
		w.broadcastScript(&r)
		if dedicated {
			return w.forward(w.unitOf(&r), r.Frame)
		}
		if r.Writes {
			writesKey = writesKey || keyed
			w.noteUnrouted(&r)
		}
		n = n + len(r.Frame)
		cmds = append(cmds, r.Cmd())
		if master := w.masterOf(key); !slices.Contains(masters, master) {
			masters = append(masters, master)
		}
		if r.Spread && !keyed {
			masters = w.backend.client.Masters()
		}
		movable = anywhere
		if alone {
			break
		}
	}
	errs := make([]error, len(cmds))
	w.waitFor(false, masters...)
	switch {
	case movable:
		errs[0] = w.doAnywhere(cmds[0], masters[0])
	case writesKey: // even a single one, because only a batch reports its redirects
		_ = w.backend.client.DoBatch(w.observed(), cmds, errs)
	case len(cmds) == 1:
		errs[0] = w.backend.client.Do(w.ctx, cmds[0])
	default:
		_ = w.backend.client.DoBatch(w.ctx, cmds, errs)
	}
	i := 0
	for r := range requests(data[:n]) {
		if err := w.gather(&r, cmds[i], errs[i]); err != nil {
			if len(cmds) > 1 && fdengine.FateOf(fdengine.BatchError(errs...)) != fdengine.NotSent && unsafeToRetry(data[:n]) {
				err = &uncertainError{err.Error()}
			}
			return n, fdengine.BatchError(append([]error{err}, errs...)...)
		}
		if r.Name == "PUBLISH" && !movable && errs[i] == nil {
			w.dialer.answered.note(w.masterOf(argument(&r, 1)))
		}
		i++
	}
	w.groupSize = max(min(len(cmds)*large/max(len(w.reply), 1), maxGroup), 1)
	if i := slices.IndexFunc(errs, lostReply); i >= 0 {
		w.shrinkGroupIfLost(errs[i])
	}
	return w.checkScripts(n, len(cmds))
}

// slotUsers records the first request for each slot in one step.
type slotUsers struct {
	slots     []uint16
	firsts    [][]byte
	followers int // the later small requests for those slots
}

// Each request becomes a Cmd, which takes many times the memory of a small one. maxFollowers bounds that
// for a client that floods one key.
const (
	maxFollowers = 100
	smallRequest = 256 // bytes
)

// admit reports whether r can join the step, and records it. Requests for one slot must name the
// same keys, since DoBatch keeps only those in order: in a migrating slot, a master redirects some
// keys and serves others. They must be all scripts or all not, since a refused script is not retried.
func (s *slotUsers) admit(slot uint16, r *redis.Request) bool {
	i := slices.Index(s.slots, slot)
	if i < 0 {
		s.slots = append(s.slots, slot)
		s.firsts = append(s.firsts, r.Frame)
		return true
	}

	if len(r.Frame) < smallRequest {
		s.followers++
	}
	first := parse(s.firsts[i])
	return s.followers < maxFollowers && first.Opaque == r.Opaque && sameKeys(first, *r)
}

// sameKeys reports whether two requests name the same keys. A channel is no key.
func sameKeys(a, b redis.Request) bool {
	if strings.HasSuffix(a.Name, "PUBLISH") || strings.HasSuffix(b.Name, "PUBLISH") {
		return false
	}

	var roomA, roomB [16][]byte
	keys := appendKeys(roomA[:0], &a)
	return len(keys) > 0 && slices.EqualFunc(keys, appendKeys(roomB[:0], &b), bytes.Equal)
}

func appendKeys(keys [][]byte, r *redis.Request) [][]byte {
	for key := range r.Keys() {
		keys = append(keys, key)
	}
	return keys
}

// doAnywhere runs a command that any master can serve. If the command has a channel, preferred is
// the master of that channel.
func (w *worker) doAnywhere(cmd *redis.Cmd, preferred *redis.Client) error {
	do := func(ctx context.Context, master *redis.Client) error { return master.Do(ctx, cmd) }
	if _, channel := cmd.Key(); channel {
		return w.onAnswering(w.backend.client, preferred, do)
	}
	return w.withoutKey(w.backend.client, cmd.Spec(), do)
}

// lostReply reports whether a send of the command that ended with err got no reply. The fate alone
// does not show that, since a script can return the code UNCERTAIN.
func lostReply(err error) bool {
	errorReplyOnly := errors.As(err, new(*redis.ServerError)) && !errors.As(err, new(*fdengine.CallError))
	return fdengine.FateOf(err) == fdengine.MaybeExecuted && !errorReplyOnly
}

// gather passes the reply or the error of one request to the client, after the scatter method has
// run it.
func (w *worker) gather(r *redis.Request, cmd *redis.Cmd, err error) error {
	reply, unanswered := redis.As(cmd, (*resp.Reader).Raw)
	refusal, refused := errors.AsType[*redis.ServerError](err)
	failure, _ := errors.AsType[*fdengine.CallError](err)
	switch fate := fdengine.FateOf(err); {
	case unanswered == nil:
	case w.withdrawn(err):
		return w.fail(err, 1)
	case refused && !lostReply(err) && !loginRefused(err):
		reply = []byte(errorReply(refusalText(refusal)))
	case fate == fdengine.NotSent && w.ctx.Err() == nil && !errors.Is(err, fdengine.ErrUnavailable) && (failure == nil || failure.Class == nil):
		reply = []byte(errorReply("ERR " + err.Error())) // the request cannot run on a cluster
	default:
		return w.fail(err, 1)
	}
	switch {
	case isRedirect(reply) && runsScript(r):
		return w.fail(errScriptRedirected, 1)
	case isRedirect(reply):
		return w.fail(errRedirected, 1)
	}
	w.pass(w.observe(r, reply, nil))
	return nil
}

// statefulOnCluster runs a request that uses connection state, such as WATCH, on a cluster, where
// it may need different handling than on a single server.
func (w *worker) statefulOnCluster(r *redis.Request) error {
	switch {
	case r.Name == "WATCH":
		return w.watchSlot(r)
	case is(r, "UNWATCH"):
		w.answer(replyOK)
		return w.unwatch()
	case is(r, "READONLY"), is(r, "READWRITE"), is(r, "ASKING"):
		// These are no-ops here, because the dialer routes every command to a master itself.
		w.answer(replyOK)
	case usesFieldsets(r), (r.Name == "CLIENT|TRACKING" || r.Name == "CLIENT|NO-TOUCH") && bytes.EqualFold(argument(r, 2), []byte("ON")):
		w.answer(errorReply("ERR " + displayName(r) + " is not supported in front of a cluster"))
	case r.Name == "CLIENT|UNPAUSE":
		return w.unpause(r)
	case r.Name == "EXEC": // EXEC with arguments: the server refuses it and cancels any WATCH
		if err := w.onLink(r); err != nil {
			return err
		}
		return w.unwatch()
	default:
		return w.onLink(r)
	}
	return nil
}

// partialSubscription reports whether r subscribes to keyspace notifications on a cluster with
// several masters. One dedicated connection would receive only the notifications of its own master.
func (w *worker) partialSubscription(r *redis.Request) bool {
	notifies := keyspace.Is
	if r.Name == "PSUBSCRIBE" {
		notifies = keyspace.AimsAt
	}
	return w.cluster && (r.Name == "SUBSCRIBE" || r.Name == "PSUBSCRIBE") && len(w.backend.client.Masters()) > 1 &&
		slices.ContainsFunc(words(r), notifies)
}

// watch is a dedicated connection to the master of the watched slot. Only WATCH and the transaction
// use it.
type watch struct {
	*link
	key       []byte // the first watched key
	importing bool   // connected to the master that is importing the slot and already has the first watched key
	lost      bool   // a key could not be watched, so EXEC must abort
}

func (w *worker) watchSlot(r *redis.Request) error {
	x := exchangeOf(r)
	switch {
	case w.watch == nil:
		l, err := w.onBorrowed(x)
		if errors.Is(err, errLinkLost) {
			return errReconnect
		} else if err != nil {
			return err
		}
		l.observe(r, x.reply)
		if l.watching {
			w.watch = &watch{link: l, key: bytes.Clone(x.key), importing: x.asking}
		} else {
			w.release(l)
		}
	case x.key != nil && cluster.Slot(x.key) != cluster.Slot(w.watch.key):
		x.reply, w.watch.lost = []byte(replyCrossSlot), true
	default:
		if err := w.onHeld(w.watch.link, x); err != nil {
			return err
		}
		if x.verdict().Then != fdengine.Deliver {
			x.reply, w.watch.lost = []byte(replyOK), true
		}
	}
	w.reply = append(w.reply, x.reply...)
	return nil
}
