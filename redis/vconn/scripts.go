package vconn

import (
	"context"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/scriptcache"
)

// Some client libraries send a script's source once per connection and its digest from then on. So
// a hidden reconnect reloads the cached scripts, and closes a client whose script is still missing.

// usedScripts records the scripts that one client expects the server to have.
type usedScripts struct {
	connects map[string]uint64 // by digest: upstream.connects at the last use
	overflow uint64            // the same for the first script that did not fit; 0: all fit
	flushes  uint64            // upstream.flushes
	lost     int               // NOSCRIPT replies of the current step that a reconnect explains
}

func usesScript(r *redis.Request) bool {
	return strings.HasPrefix(r.Name, "EVAL") || r.Name == "SCRIPT|LOAD" || r.Name == "SCRIPT|FLUSH"
}

// runsScript reports whether the reply to r may come from user code.
func runsScript(r *redis.Request) bool {
	return strings.HasPrefix(r.Name, "EVAL") || strings.HasPrefix(r.Name, "FCALL")
}

func digestOf(r *redis.Request) string { return strings.ToLower(string(argument(r, 1))) }

func (w *worker) observeScript(r *redis.Request, reply []byte) {
	u, used := w.backend.upstream, &w.scripts
	if flushes := u.flushes.Load(); used.connects == nil || used.flushes != flushes {
		*used = usedScripts{connects: map[string]uint64{}, flushes: flushes}
	}
	var digest string
	switch byDigest := strings.HasPrefix(r.Name, "EVALSHA"); {
	case byDigest && (hasCode(reply, "NOSCRIPT") || hasCode(reply, "ERR NOSCRIPT")):
		at, ok := used.connects[digestOf(r)]
		if !ok {
			at = used.overflow
		}
		if at != 0 && at != u.connects.Load() {
			used.lost++
		}
		return
	case w.state() == subscribed, isError(reply) && (byDigest || strings.HasPrefix(r.Name, "SCRIPT") || hasCode(reply, "NOPERM") || hasCode(reply, "ERR Error compiling")):
		return
	case r.Name == "SCRIPT|FLUSH":
		u.scripts.Clear()
		u.flushes.Add(1)
		return
	case r.Name == "SCRIPT|LOAD":
		digest = u.scripts.Add(argument(r, 2))
	case byDigest:
		digest = digestOf(r)
		u.scripts.Use(digest)
	default:
		digest = u.scripts.Add(argument(r, 1))
	}
	if _, known := used.connects[digest]; known || len(used.connects) < scriptcache.MaxScripts {
		used.connects[digest] = u.connects.Load()
	} else if used.overflow == 0 {
		used.overflow = u.connects.Load()
	}
}

// checkScripts ends a step of n bytes. If a reconnect has lost one of its scripts the client is
// closed, without the replies if none of the commands ran.
func (w *worker) checkScripts(n, commands int) (int, error) {
	switch w.scripts.lost {
	case 0:
		return n, nil
	case commands:
		w.reply, n = w.reply[:0], 0
	}
	return n, errReconnect
}

// restoreScripts loads the cached scripts that the server lacks. checkScripts covers a failure.
func (u *upstream) restoreScripts(ctx context.Context, c *redis.Conn) {
	scripts := u.scripts.All()
	exists := redis.Build("SCRIPT").Arg("EXISTS")
	for _, s := range scripts {
		exists.Arg(s.Digest)
	}
	if len(scripts) == 0 || c.Do(ctx, exists) != nil {
		return
	}
	present, _ := redis.SliceOf(exists, (*resp.Reader).Bool)
	load := &exchange{spec: fdengine.Spec{Opaque: true}}
	for i, s := range scripts {
		if i < len(present) && !present[i] {
			load.request = appendRequest(load.request, "SCRIPT", "LOAD", s.Source)
			load.spec.Frames++
		}
	}
	if load.spec.Frames > 0 {
		_ = c.Do(ctx, load)
	}
}

// broadcastScript loads a script into all masters before its first use by digest, since EVAL has
// sent the source to only one. A master that is down gets it at the reconnect.
func (w *worker) broadcastScript(r *redis.Request) {
	if !strings.HasPrefix(r.Name, "EVALSHA") {
		return
	}
	s := w.backend.upstream.scripts.Use(digestOf(r))
	if s == nil || s.Broadcast.Load() {
		return
	}
	masters := w.backend.client.Masters()
	loaded := make(completions, len(masters))
	for _, master := range masters {
		x := single("SCRIPT", "LOAD", s.Source)
		x.spec.FailFast, x.spec.Timeout = true, 5*time.Second
		if err := master.TrySubmit(x, loaded); err != nil {
			loaded.Complete(x, err)
		}
	}
	// A slow master has it in its queue, ahead of later commands on the shared connection.
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	for range masters {
		select {
		case <-loaded:
		case <-ctx.Done():
		}
	}
	s.Broadcast.Store(true)
}

// completions receives a value for each command that has ended. It needs room for all of them.
type completions chan struct{}

// Complete implements fdengine.Completion.
func (c completions) Complete(fdengine.Command, error) { c <- struct{}{} }
