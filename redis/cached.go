package redis

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/cache"
)

// Cached returns a Doer that answers reads of one key, such as GET or HGETALL, from the memory of
// this process if it has the reply:
//
//	name, err := redis.Ask(ctx, c.Cached(time.Minute), redis.Get("name"), (*redis.Cmd).Text)
//
// A cached read sees every write of this client whose reply was delivered before the read began. A
// write of another client is seen once the server's invalidation arrives; servers send none for
// SWAPDB. A reply is also dropped after ttl, when its key expires, and when the connection is lost.
// A connection that dies silently is detected within Engine.PingEvery plus ReadTimeout, which
// bounds how stale a reply can be.
//
// Other commands, and all if Options.CacheBytes is 0, go to the server as with Do. Of many who miss the
// same reply at once one asks the server.
func (c *Client) Cached(ttl time.Duration) Doer { return cached{c, ttl} }

type cached struct {
	client *Client
	ttl    time.Duration
}

// Do implements Doer.
func (d cached) Do(ctx context.Context, cmd fdengine.Command) (err error) {
	c := d.client
	if c.tracer != nil {
		return c.traced(ctx, describe(cmd), func(ctx context.Context) error { return cached{d.client.untraced, d.ttl}.Do(ctx, cmd) })
	}
	read, ok := cmd.(*Cmd)
	if ok && c.cache.Current() && read.answerFrom(c.cache) { // asked first: only what is cacheable is there
		return nil
	}
	if !ok || c.options.CacheBytes == 0 || !read.cacheable() {
		return c.Do(c.onPrimary(ctx), cmd)
	}
	if c.router != nil {
		if c, err = c.router.client(cmd); err != nil {
			return err
		}
	}
	opaque := c.cache.Opaque()
	if hit, err := c.fromCache(ctx, read, opaque); hit || err != nil {
		return err
	}
	if f, leader := c.cache.Join(&read.args, read.fast); leader {
		defer func() { c.cache.Finish(f, err) }()
	} else if !read.fast {
		if err := f.Await(ctx, read.timeout); err != nil {
			return err
		}
	}
	if hit, err := c.fromCache(ctx, read, opaque); hit || err != nil {
		return err
	}
	c.cache.Miss()
	t := &trackedRead{Cmd: read, cache: c.cache, asked: time.Now(), ttl: d.ttl, cluster: d.client.router != nil}
	err = c.engine.Do(ctx, t)
	if t.again || t.cluster && errors.Is(err, fdengine.ErrClosed) { // the shard may have left
		return d.client.Do(d.client.onPrimary(ctx), cmd)
	}
	return err
}

// cacheable says whether the reply stays the same until the key changes.
func (c *Cmd) cacheable() bool {
	if c.check() != nil || !c.entry.Cacheable || c.args.Extra != nil {
		return false
	}
	_, ok := c.Key()
	return ok
}

// trackedRead is a read whose reply the cache keeps. It goes in a transaction that the server is told
// to track, with the question when the key expires.
//
// The reader of the connection gets replies, and the word that a key has changed, in the order in
// which the server has said them, and nothing comes between the two parts of the transaction. So what
// the cache has is what the server said last.
type trackedRead struct {
	*Cmd
	cache   *cache.Cache
	asked   time.Time
	ttl     time.Duration
	version cache.Version // from before the read was sent
	expiry  Cmd
	tx      Tx
	cluster bool
	again   bool // it did not run: the key is served elsewhere, or the user may not do all of this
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

// Preamble implements fdengine.Preambler: none of the requests has a lasting effect.
func (t *trackedRead) Preamble(request []byte) int { return len(request) - 1 }

// Verdict implements fdengine.Verdicter.
func (t *trackedRead) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	v := t.tx.Verdict(frames, maybe)
	if v.Then == fdengine.Reroute { // another connection would have to track it
		return fdengine.Verdict{}
	}
	return v
}

// DecodeReply implements fdengine.Command.
func (t *trackedRead) DecodeReply(r fdengine.Reply) error {
	t.cache.MarkSynced(t.version.Opaque)
	if err := t.tx.DecodeReply(r); err != nil {
		var failed *TxError
		t.again = !errors.As(err, &failed) || failed.Aborted
		return t.err
	}
	if ms, err := t.expiry.Int64(); err == nil && bytes.HasPrefix(r.Frame, []byte("+OK\r\n")) {
		left := time.Duration(ms) * time.Millisecond
		if ms < 0 || left > t.ttl {
			left = t.ttl
		}
		if ms == -2 && t.cluster { // the old master has nothing to tell when another one gets the key
			left = min(left, time.Second)
		}
		key, _ := t.Key()
		t.cache.Keep(&t.args, key, t.reply, t.asked.Add(left), t.version)
	}
	return nil
}

// answered is the engine's OnReply for a client with a cache.
func (c *Client) answered(request []byte) {
	c.cache.Written(request)
	if f := c.options.Engine.OnReply; f != nil {
		f(request)
	}
}

// invalidated is told of pushes on the shared connection.
func (c *Client) invalidated(frame []byte) {
	r := resp.NewReader(frame)
	if n, err := r.Array(); err == nil && n == 2 {
		if word, err := r.Text(); err == nil && word == "invalidate" {
			c.cache.Invalidate(r)
			return
		}
	}
	if c.options.OnPush != nil {
		c.options.OnPush(frame)
	}
}

// CacheStats is a snapshot of what Cached has.
type CacheStats struct {
	Keys, Bytes  int
	Hits, Misses uint64 // reads answered from memory, and by the server
}

// fromCache answers read from the cache, once the invalidations of the first n opaque writes have
// arrived. It reports false for a miss.
func (c *Client) fromCache(ctx context.Context, read *Cmd, n uint64) (bool, error) {
	if !c.cache.Synced(n) {
		if c.cache.Lookup(&read.args) == nil {
			return false, nil
		}
		ping := Ping()
		ping.timeout, ping.fast = read.timeout, read.fast
		if err := c.engine.Do(ctx, ping); fdengine.FateOf(err) != fdengine.Answered { // NOPERM will do
			return false, err
		}
		c.cache.MarkSynced(n)
	}
	return read.answerFrom(c.cache), nil
}

// answerFrom gives c its cached reply, and reports whether there is one.
func (c *Cmd) answerFrom(store *cache.Cache) bool {
	hit := store.Hit(&c.args)
	if hit != nil {
		c.cached = hit
	}
	return hit != nil
}
