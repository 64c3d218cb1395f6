package vconn

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/framing"
)

const (
	// firstGroup is the initial limit on how many pipelined requests are sent together. Their
	// replies are buffered together, so the limit adapts, up to maxGroup, to keep those at about 1
	// MiB.
	firstGroup = 64
	maxGroup   = 256
	large      = 1 << 20

	// maxShared is the size limit of a request on the shared connection. A server closes a
	// connection whose request exceeds proto-max-bulk-len or client-query-buffer-limit, which are
	// at least 1 MiB.
	maxShared = 512 << 10
)

// exchange is one or more requests that are sent, answered and retried together.
type exchange struct {
	request   []byte
	spec      fdengine.Spec // spec.Atomic is set for a transaction, from MULTI to EXEC
	key       []byte        // routing key on a cluster; nil: any master
	exclusive bool          // must run on a dedicated connection
	writes    bool          // a later WAIT must cover the server that gets it
	blocks    bool
	pubsub    bool // the replies are subscription confirmations, or one error
	asking    bool // send ASKING first, to follow an ASK redirect on a dedicated connection
	logsIn    bool // the request is a login, whose refusal the server may omit
	pinged    bool // the request is a login and a PING; see logInWithPing
	// redirected, if not nil, is called before the engine follows a redirect of a transaction.
	redirected func(addr string, key []byte)

	reply     []byte
	got       int   // number of reply frames received so far
	unwritten error // error of the last write to a dedicated connection, if that write sent no bytes

	resumable
}

// single returns an exchange for one idempotent command.
func single(words ...string) *exchange {
	return &exchange{request: appendRequest(nil, words...), spec: fdengine.Spec{Class: fdengine.Replay, Frames: 1}}
}

// exchangeOf returns an exchange for a client's request.
func exchangeOf(r *redis.Request) *exchange {
	x := &exchange{request: r.Frame, spec: fdengine.Spec{Class: r.Class, Opaque: r.Opaque, Frames: 1}, writes: r.Writes, blocks: r.Blocks}
	x.key, _ = r.Key()
	x.logsIn = logsIn(r)
	return x
}

// Spec implements fdengine.Speccer.
func (x *exchange) Spec() fdengine.Spec { return x.spec }

// Name labels the exchange in metrics and traces.
func (x *exchange) Name() string { return nameOf(x.request, x.spec) }

// nameOf returns the metrics label for a group of requests. Names come from the command table, so
// that clients cannot create arbitrary labels.
func nameOf(request []byte, spec fdengine.Spec) string {
	switch {
	case spec.Atomic:
		return "MULTI"
	case spec.Frames > 1:
		return "PIPELINE"
	}
	name, _, _ := strings.Cut(parse(request).Name, "|")
	return cmp.Or(name, "UNKNOWN")
}

// Key returns the key by which the exchange is routed on a cluster.
func (x *exchange) Key() (key []byte, ok bool) { return x.key, x.key != nil }

// AppendRequest implements fdengine.Command.
func (x *exchange) AppendRequest(dst []byte) ([]byte, error) { return append(dst, x.request...), nil }

// Preamble implements fdengine.Preambler.
func (x *exchange) Preamble(request []byte) int {
	if x.spec.Atomic { // a transaction cannot run until the last byte of EXEC is sent
		return len(request) - 1
	}
	return firstRequest(request, x.spec.Frames) - 1
}

// firstRequest returns the length of the first of n requests.
func firstRequest(requests []byte, n int) int {
	if n <= 1 {
		return len(requests)
	}
	return len(parse(requests).Frame)
}

// DecodeReply implements fdengine.Command.
func (x *exchange) DecodeReply(r fdengine.Reply) error {
	x.reply, x.got = append(framing.Grow(x.reply[:0], len(r.Frame)), r.Frame...), x.spec.Frames
	return nil
}

func (x *exchange) verdict() fdengine.Verdict { return redis.JudgeAll(x.reply, x.got, x.spec.Atomic) }

// group is an exchange of several requests, which is retried if the server refused all of them.
type group struct{ *exchange }

// Verdict implements fdengine.Verdicter.
func (g group) Verdict(replies []byte, _ bool) fdengine.Verdict {
	v := redis.JudgeAll(replies, g.spec.Frames, g.spec.Atomic)
	if v.Then == fdengine.Reroute && g.redirected != nil {
		g.redirected(v.Hint.Addr, g.key)
	}
	return v
}

// share runs x on the shared connection of client.
func (w *worker) share(client *redis.Client, x *exchange) error {
	do := func(ctx context.Context, master *redis.Client) error {
		if x.writes {
			w.writes.note(w.backend, master, nil)
		}
		return x.do(ctx, master)
	}
	routed := client.Engine() == nil
	if routed && x.key == nil {
		return w.withoutKey(client, x.spec, do)
	}
	w.waitFor(false, client.MasterOf(x.key))
	if routed && x.writes {
		x.redirected = w.noteRedirect
		return x.do(w.observed(), client)
	}
	return do(w.ctx, client)
}

func (x *exchange) do(ctx context.Context, client *redis.Client) error {
	if x.spec.Frames > 1 {
		return client.Do(ctx, group{x})
	}
	return client.Do(ctx, x)
}

// execute runs x on the client's own dedicated connection, a borrowed one or the shared connection,
// as x requires. The caller must pass the returned connection to the settle method, which keeps or
// releases it.
func (w *worker) execute(x *exchange) (*link, error) {
	switch {
	case w.held != nil && !w.cluster:
		return w.held, w.onHeld(w.held, x)
	case x.exclusive || len(x.request) > maxShared:
		return w.onBorrowed(x)
	}
	return nil, w.share(w.backend.client, x)
}

// forward sends the leading requests of data that need no connection state as one pipeline, and
// returns their length in bytes. r is the first of them, already parsed.
func (w *worker) forward(r *redis.Request, data []byte) (n int, err error) {
	x := &w.x
	x.spec, x.exclusive = fdengine.Spec{Class: r.Class, Opaque: r.Opaque}, w.needsLink(r)
	if w.cluster {
		x.key, _ = r.Key()
	}
	limit := cmp.Or(w.groupSize, firstGroup)
	var observed, writes, read, changeAfterRead bool
	for next := *r; ; {
		n += len(next.Frame)
		x.spec.Frames++
		w.backend.noteIfPublish(&next)
		x.spec.Class = min(x.spec.Class, next.Class)
		observed, writes = observed || hasSideEffect(&next), writes || next.Writes
		changeAfterRead = changeAfterRead || read && (next.Writes || hasSideEffect(&next))
		read = read || !next.Writes
		if n == len(data) || x.spec.Frames == limit {
			break
		}
		next = parse(data[n:])
		if w.resolve(&next) != nil || !w.forwardable(&next) || next.Opaque != r.Opaque || n+len(next.Frame) > maxShared {
			break
		}
		x.exclusive = x.exclusive || w.needsLink(&next)
	}
	x.request, x.writes = data[:n], writes
	if changeAfterRead {
		x.spec.Class = classOfGroup(x.spec, x.request)
	}
	l, err := w.execute(x)
	w.settle(l)
	w.groupSize = max(min(x.spec.Frames*large/max(len(x.reply), 1), 2*limit, maxGroup), 1)
	w.reply, x.reply = x.reply, w.reply
	switch {
	case errors.Is(err, errReconnect):
		return n, err
	case err != nil:
		return n, w.fail(err, x.spec.Frames-x.got)
	case l != nil && !r.Opaque && hasCode(w.reply, "ERR Protocol error"):
		return 0, errReconnect // close the connection, as the server did
	case observed:
		replies := w.reply
		for r := range requests(x.request) {
			w.observe(&r, nextReply(&replies), l)
		}
	}
	return w.checkScripts(n, x.spec.Frames)
}

// classOfGroup returns the retry class of a group of requests: NoRetry if a write may change the
// result of an earlier read, and otherwise spec.Class, which must be the lowest class of the
// requests.
func classOfGroup(spec fdengine.Spec, requests []byte) fdengine.Class {
	if spec.Class == fdengine.Replay && spec.Frames > 1 && redis.OverwritesRead(requests) {
		return fdengine.NoRetry
	}
	return spec.Class
}

// needsLink reports whether a stateless request needs a dedicated connection, because its size or
// that of its reply could make the server close the shared one.
func (w *worker) needsLink(r *redis.Request) bool {
	if len(r.Frame) > maxShared {
		return true
	}
	if !w.backend.upstream.limitsOutput.Load() {
		return false
	}
	// Frequent commands whose replies are known to be short can stay on the shared connection.
	switch r.Name {
	case "SET":
		return r.Class != fdengine.Replay // a SET that is not replayable may have the GET option, whose reply can be large
	case "PING":
		return framing.Count(r.Frame) > 1
	case "SETEX", "SETNX", "MSET", "DEL", "UNLINK", "EXISTS", "EXPIRE", "PEXPIRE", "TTL", "PTTL", "INCR", "INCRBY", "DECR", "DECRBY",
		"LPUSH", "RPUSH", "LLEN", "LREM", "LTRIM", "HSET", "HMSET", "HDEL", "HINCRBY", "SADD", "SREM", "SCARD", "SISMEMBER",
		"ZADD", "ZREM", "ZCARD", "XADD", "XACK", "XDEL", "XLEN", "PUBLISH":
		return false
	}
	return true
}

// permitted checks the ACL for a command that this package emulates, by sending a form of it that
// has no effect. If the server denies it, permitted passes the error reply to the client.
func (w *worker) permitted(words ...string) (bool, error) {
	if !w.session.namedUser() {
		return true, nil
	}
	x := single(words...)
	if err := w.share(w.backend.client, x); err != nil {
		return false, w.fail(err, 1)
	}
	if isError(x.reply) {
		w.reply = append(w.reply, x.reply...)
	}
	return !isError(x.reply), nil
}
