package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// This file sends the scripts of a set of queues. Package queueset has their source.

func decimal[T int | int64](n T) string { return strconv.FormatInt(int64(n), 10) }

// wholeOf returns the number that a script has written, or 0.
func wholeOf(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// ownCall is a call of one of those scripts.
type ownCall struct {
	script     *Script
	keys, args []string
	impatient  bool // it returns TRYAGAIN, in place of waiting for a slot to migrate
}

func (call ownCall) command(op *opcode, script string) *Cmd {
	cmd := call.script.beginCall(op, nil, script, call.keys, roomForTexts(call.args)).texts(call.args).built()
	cmd.part = call.impatient
	return cmd
}

// doOwn sends a script on the shared connection.
func (c *Client) doOwn(ctx context.Context, call ownCall) (*Cmd, error) {
	return c.runOwn(call, func(cmd *Cmd) error {
		if ctx.Value(queueset.FailFast{}) != nil {
			cmd.FailFast()
		}
		return c.Do(ctx, RefusedWhole{cmd})
	})
}

// runOwn names a script by its digest if the server has run it lately. Proxies other than fdproxy may lack EVALSHA.
func (c *Client) runOwn(call ownCall, send func(*Cmd) error) (*Cmd, error) {
	server := c.backend.primaryOf([]byte(call.keys[0]))
	digests, source := &server.producers.digests, lane.SourceOf(call.script.source)
	if digests.Of(source, time.Now()) != "" && server.dial.Handshake.Peer.Proven() {
		cmd := call.command(opEVALSHA, call.script.digest)
		err := send(cmd)
		if err == nil {
			digests.Hit()
		}
		if e, ok := errors.AsType[*ServerError](err); !ok || !refusesDigest(digests, e) {
			return cmd, err
		}
	}

	cmd := call.command(opEVAL, call.script.source)
	err := send(cmd)
	if err == nil {
		digests.Ran(source)
	}
	return cmd, err
}

// refusesDigest reports whether e may be about a script's digest, and not the script, and records what it says.
func refusesDigest(digests *lane.Digests, e *ServerError) bool {
	switch {
	case e.unknownScript():
		digests.Missed(time.Now())
	case forbidden(e) && strings.Contains(strings.ToLower(e.Message), "evalsha"):
		digests.SetDenied(true)
	default:
		return forbidden(e)
	}
	return true
}

// queueScript is a script that takes all keys of a queue.
type queueScript struct {
	whole     *Script
	migrating func() *Script // takes only those that exist; nil if the script may have to create one
}

// scriptTraits say how a queueScript may be sent.
type scriptTraits uint8

const (
	replayable  scriptTraits = 1 << iota // it is safe to run twice
	createsKeys                          // it must wait while its slot migrates
)

// newQueueScript returns the script with those parts after the keys.
func newQueueScript(traits scriptTraits, parts ...string) queueScript {
	build := func(head ...string) *Script {
		s := NewScript(queueset.Lua(slices.Concat(head, parts)...))
		if traits&replayable != 0 {
			return s.AllowReplay()
		}
		return s
	}

	s := queueScript{whole: build("queue")}
	if traits&createsKeys == 0 {
		s.migrating = sync.OnceValue(func() *Script { return build("queue", "migrating") })
	}
	return s
}

func (q Queue) keys() []string {
	stream, keys := q.key(), make([]string, len(queueset.Suffixes))
	for i, suffix := range queueset.Suffixes {
		keys[i] = stream + suffix
	}
	return keys
}

// absentKeys has the suffixes of the keys that a migrating slot lacks.
type absentKeys []string

func (a absentKeys) hasAny(suffixes ...string) bool {
	return slices.ContainsFunc(a, func(suffix string) bool { return slices.Contains(suffixes, suffix) })
}

// runScript runs a script on the queue's keys. A migrating slot refuses a script that names a missing key beside
// another, so it then names only those that exist. It returns TRYAGAIN if those are on two servers.
func (q Queue) runScript(ctx context.Context, s queueScript, keys []string, args func(absentKeys) []string) (*Cmd, error) {
	impatient := s.migrating != nil && q.client.isSharded()
	cmd, err := q.client.doOwn(ctx, ownCall{script: s.whole, keys: keys, args: args(nil), impatient: impatient})

	// A worker can empty a key between the look and the call.
	for tried := ""; impatient && codeOf(err) == "TRYAGAIN"; {
		found, noKeys := q.findKeys(ctx, keys)
		if noKeys != nil {
			return nil, noKeys
		}
		if tried != "" && strings.Count(found, "1") >= strings.Count(tried, "1") {
			break
		}
		tried = found
		cmd, err = q.client.doOwn(ctx, s.migratingCall(keys, found, args))
	}
	return cmd, err
}

// findKeys returns a 1 for each key that exists, and a 0 for each other.
func (q Queue) findKeys(ctx context.Context, keys []string) (string, error) {
	p := q.client.Pipeline()
	exist := make([]*Result[int64], len(keys))
	for i, key := range keys {
		exist[i] = p.Exists(key)
	}
	if err := p.Exec(WithPrimary(ctx)); err != nil {
		return "", err
	}

	var found strings.Builder
	for _, n := range exist {
		found.WriteString(decimal(n.Val()))
	}
	return found.String(), nil
}

// migratingCall returns the call that names only the keys that findKeys has found.
func (s queueScript) migratingCall(keys []string, found string, args func(absentKeys) []string) ownCall {
	call := ownCall{script: s.migrating(), impatient: true}
	var absent absentKeys
	for i, key := range keys {
		if i == 0 || found[i] == '1' { // the others are named after the stream
			call.keys = append(call.keys, key)
		} else {
			absent = append(absent, queueset.Suffixes[i])
		}
	}
	call.args = slices.Concat([]string{found}, queueset.Suffixes[:], args(absent))
	return call
}

// operate runs the script of a method of Queue, and waits if a migration leaves no other way. doing says what for.
func (q Queue) operate(ctx context.Context, doing string, s queueScript, args ...string) (*Cmd, error) {
	if q.fault != nil {
		return nil, q.fault
	}

	keys := q.keys()
	cmd, err := q.runScript(ctx, s, keys, func(absentKeys) []string { return args })
	if s.migrating != nil && codeOf(err) == "TRYAGAIN" {
		cmd, err = q.client.doOwn(ctx, ownCall{script: s.whole, keys: keys, args: args})
	}
	if err != nil {
		return nil, fmt.Errorf("redis: %s %q: %w", doing, keys[0], err)
	}
	return cmd, nil
}
