package vconn

import (
	"context"
	"crypto/sha1"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/internal/scriptcache"
)

// Some client libraries send a script's source once per connection, and only its digest after that.
// They cannot see a reconnect of the shared connection, so the reconnect reloads the cached
// scripts. A client whose script is still missing is disconnected.

// usedScripts records the scripts that one client expects the server to have.
type usedScripts struct {
	// connects maps a script's digest to how many shared connections had been opened at its last
	// use. A higher count now means that a reconnect may have lost the script.
	connects map[string]uint64
	// overflow is how many shared connections had been opened when a script first did not fit in
	// the connects map; 0 if all fit.
	overflow uint64
	flushes  uint64 // the count of SCRIPT FLUSH commands when this record was started
	lost     int    // number of NOSCRIPT replies to the current requests that are due to a reconnect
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

// checkScripts checks the given number of just answered commands for scripts that were lost in a
// reconnect. If there is one, it returns errReconnect to close the connection. It returns n, the
// requests' length in bytes, unless every command failed that way; then it drops the replies and
// returns 0.
func (w *worker) checkScripts(n, commands int) (int, error) {
	switch w.scripts.lost {
	case 0:
		return n, nil
	case commands:
		w.reply, n = w.reply[:0], 0
	}
	return n, errReconnect
}

// restoreScripts loads the cached scripts that the server lacks. It ignores errors, because
// checkScripts handles a script that is still missing.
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
	// Do not wait long: on a slow master, SCRIPT LOAD is already queued ahead of later commands on
	// the shared connection.
	ctx, cancel := context.WithTimeout(w.ctx, slowMasterDelay)
	defer cancel()
	for range masters {
		select {
		case <-loaded:
		case <-ctx.Done():
		}
	}
	s.Broadcast.Store(true)
}

// sources holds the scripts that the requests of one step carry. They are hashed only when needed.
type sources struct {
	unhashed [][]byte
	digests  []string
}

func (s *sources) contain(digest string) bool {
	for _, source := range s.unhashed {
		s.digests = append(s.digests, fmt.Sprintf("%x", sha1.Sum(source)))
	}
	s.unhashed = nil
	return slices.Contains(s.digests, digest)
}

// awaitsSource reports whether r names a new script that an earlier request of the step carries.
// It can be broadcast only once that request is answered. Call it for each request, in order.
func (w *worker) awaitsSource(sent *sources, r *redis.Request) bool {
	switch r.Name {
	case "EVAL", "EVAL_RO":
		sent.unhashed = append(sent.unhashed, argument(r, 1))
	case "EVALSHA", "EVALSHA_RO":
		if len(sent.unhashed)+len(sent.digests) > 0 {
			digest := digestOf(r)
			return w.backend.upstream.scripts.Use(digest) == nil && sent.contain(digest)
		}
	}
	return false
}

// completions receives a value for each completed command. Its capacity must cover all of them.
type completions chan struct{}

// Complete implements fdengine.Completion.
func (c completions) Complete(fdengine.Command, error) { c <- struct{}{} }
