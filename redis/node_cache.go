package redis

import (
	"bytes"
	"context"
	"errors"
	"math"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/cache"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// cacheable reports whether c is a read whose reply stays the same until its key changes.
func (c *Cmd) cacheable() bool {
	if c.check() != nil || !c.entry.Cacheable || c.args.Extra != nil {
		return false
	}
	_, ok := c.Key()
	return ok
}

// trackedRead is a read whose reply is stored in the client-side cache. It runs in a transaction
// together with a PTTL of its key, with key tracking enabled. The connection's reader sees replies
// and invalidations in the server's order, so the cache always holds the server's latest state.
type trackedRead struct {
	*Cmd
	cache   *cache.Cache
	asked   time.Time
	version cache.Version // the key's cache version before the read was sent
	expiry  Cmd
	tx      Tx
	cluster bool
	waited  bool // the last reply was a transient refusal, which the engine retries
	again   bool // resend without the cache: the read was redirected, or the ACL denied a helper command
}

// Spec implements fdengine.Speccer.
func (t *trackedRead) Spec() fdengine.Spec {
	s := t.Cmd.Spec()
	s.Frames = 5
	return s
}

// AppendRequest implements fdengine.Command.
func (t *trackedRead) AppendRequest(dst []byte) ([]byte, error) {
	key, _ := t.Key()
	t.version = t.cache.Version(key)
	t.tx.Add(t.Cmd, t.expiry.Arg("PTTL").ArgBytes(key))
	return t.tx.AppendRequest(append(dst, "*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n$3\r\nYES\r\n"...))
}

// Preamble implements fdengine.Preambler. None of the requests has a lasting effect, so it reports
// all but the last byte as harmless: a partly written read counts as not sent.
func (t *trackedRead) Preamble(request []byte) int { return len(request) - 1 }

// Verdict implements fdengine.Verdicter.
func (t *trackedRead) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	v := t.tx.Verdict(frames, maybe)
	t.waited = v.Then == fdengine.RetryHere
	if v.Then == fdengine.Reroute {
		// Do not let the engine follow the redirect: key tracking for this cache works only on this
		// connection.
		return fdengine.Verdict{}
	}
	return v
}

// DecodeReply implements fdengine.Command.
func (t *trackedRead) DecodeReply(r fdengine.Reply) error {
	t.cache.MarkSynced(t.version.Opaque)
	if err := t.tx.DecodeReply(r); err != nil {
		failed, ok := errors.AsType[*TxError](err)
		t.again = !ok || failed.Aborted && !t.waited
		if ok && failed.Aborted {
			t.fail(failed.Err)
		}
		return errorInside(r, t.err)
	}
	if ms, err := t.expiry.Int64(); err == nil && bytes.HasPrefix(r.Frame, []byte("+OK\r\n")) {
		left := fromMillis(ms)
		if ms < 0 {
			left = math.MaxInt64
		}
		if ms == -2 && t.cluster { // the key is missing: cache that briefly, as no invalidation comes if its slot moves
			left = min(left, time.Second)
		}
		key, _ := t.Key()
		t.cache.Keep(&t.args, key, t.reply, t.asked, left, t.version)
	}
	return nil
}

// answered is the engine's OnReply hook for a client with a cache. It invalidates the entries that
// the request may have changed, and then calls the user's hook.
func (n *node) answered(request []byte) {
	n.cache.Written(request)
	if f := n.options.Engine.OnReply; f != nil {
		f(request)
	}
}

// invalidated handles a push message on the shared connection. It applies an invalidation to the
// cache, and passes any other message to OnPush.
func (n *node) invalidated(frame []byte) {
	r := resp.NewReader(frame)
	if count, err := r.Array(); err == nil && count == 2 {
		if word, err := r.Text(); err == nil && word == "invalidate" {
			n.cache.Invalidate(r)
			return
		}
	}
	if n.options.OnPush != nil {
		n.options.OnPush(frame)
	}
}

// CacheStats is a snapshot of the client-side cache.
type CacheStats struct {
	Keys, Bytes  int
	Hits, Misses uint64 // number of reads answered from the cache, and sent to the server
}

// fromCache answers the read command from the cache, and reports false for a miss. count is the
// number of earlier writes whose keys are unknown. If their invalidations may not have arrived yet,
// it first waits for a PING.
func (n *node) fromCache(ctx context.Context, call *retry.Record, read *Cmd, ttl time.Duration, count uint64) (bool, error) {
	if !n.cache.Synced(count) {
		if n.cache.Lookup(&read.args, ttl) == nil {
			return false, nil
		}
		// Any reply of the server suffices, even NOPERM.
		if err := call.DoAuxiliary(ctx, n.engine, Ping()); !serverAnswered(err) {
			return false, err
		}
		n.cache.MarkSynced(count)
	}
	return read.answerFrom(n.cache, ttl), nil
}

// answerFrom sets c's reply from the cache, and reports whether the cache had one.
func (c *Cmd) answerFrom(store *cache.Cache, ttl time.Duration) bool {
	hit := store.Hit(&c.args, ttl)
	if hit != nil {
		c.cached = hit
	}
	return hit != nil
}

// readCached answers a cacheable read from the cache, or else from the server. routed means that a
// router selected n. If the outcome asks for a retry, the caller must resend the read without the
// cache.
func (n *node) readCached(ctx context.Context, call *retry.Record, read *Cmd, ttl time.Duration, routed bool) (o retry.Outcome) {
	opaque := n.cache.Opaque()
	lookUp := func() (bool, error) {
		if routed && !n.recentlyMaster() {
			return false, nil
		}
		return n.fromCache(ctx, call, read, ttl, opaque)
	}
	if hit, err := lookUp(); hit || err != nil {
		return retry.Final(err)
	}
	if f, leader := n.cache.Join(&read.args, read.fast); leader {
		defer func() { n.cache.Finish(f, o.Err) }()
	} else if !read.fast {
		ctx, cancel := call.Bound(ctx)
		defer cancel()
		if err := f.Await(ctx); err != nil {
			return retry.Final(err)
		}
	}
	if hit, err := lookUp(); hit || err != nil {
		return retry.Final(err)
	}
	n.cache.Miss()
	t := &trackedRead{Cmd: read, cache: n.cache, asked: time.Now(), cluster: routed}
	err := call.Do(ctx, n.engine, t)
	if t.again {
		return retry.NotRun(err, retry.Again)
	}
	if routed && err == nil {
		n.master.confirmed.Store(new(t.asked))
	}
	return retry.Final(err)
}
