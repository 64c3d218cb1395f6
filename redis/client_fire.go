package redis

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// reconnectWait is the default timeout of a command from Client.Fire that waits for a reconnect
// during an outage.
const reconnectWait = time.Second

// FireStats counts the commands of [Client.Fire]. When no command is pending, Calls is the sum of
// the other fields.
type FireStats struct {
	Calls     uint64
	Succeeded uint64
	Failed    uint64 // answered with an error
	Dropped   uint64 // certainly not executed
	Maybe     uint64 // lost after they were sent
}

// fireState holds a client's counters and reconnect state for Fire.
type fireState struct {
	calls, succeeded, failed, dropped, maybe atomic.Uint64

	waiting atomic.Bool // a command is waiting for this client to reconnect
}

func (s *fireState) stats() FireStats {
	return FireStats{
		Succeeded: s.succeeded.Load(), Failed: s.failed.Load(), Dropped: s.dropped.Load(), Maybe: s.maybe.Load(),
		Calls: s.calls.Load(), // loaded last, so that it is never below the sum of the other counters
	}
}

// firedCmd is the client's copy of a command passed to Client.Fire. It also serves as that
// command's completion.
type firedCmd struct {
	cmd    Cmd
	extra  command.Extra
	counts *fireState
	// waiting is the client's flag that a command awaits a reconnect, if this command set it and so
	// must clear it. Otherwise it is nil.
	waiting *atomic.Bool
}

var firedCmds = sync.Pool{New: func() any { return new(firedCmd) }}

// load copies cmd into f without modifying cmd, so several goroutines may pass the same Cmd to
// Client.Fire. Large arguments are not copied, because they are encoded before TrySubmit returns.
func (f *firedCmd) load(cmd *Cmd) {
	enc := append(f.cmd.args.Enc[:0], cmd.args.Enc...)
	f.cmd.args, f.cmd.lookedUp = cmd.args, false
	f.cmd.args.Enc = enc
	if cmd.args.Extra != nil {
		f.extra.Payloads = append(f.extra.Payloads[:0], cmd.args.Payloads()...)
		f.extra.Invalid, f.cmd.args.Extra = cmd.args.Extra.Invalid, &f.extra
	}
	f.cmd.inheritSettings(cmd)
}

// limitWait decides whether the command fails fast or waits briefly for a reconnect. The first
// command in an outage waits. While it does, later commands also wait if the last failed dial is
// too old to prove that the server is still down. All other commands fail fast.
func (f *firedCmd) limitWait(c *node) {
	down := c.pool.conn.Load() == nil && c.pool.dialFailed.Load()
	waiting := &c.fires.waiting
	switch {
	case f.cmd.fast:
		return
	case down && waiting.CompareAndSwap(false, true):
		f.waiting = waiting
	case !waiting.Load() || time.Since(*c.pool.failedAt.Load()) <= reconnectWait:
		f.cmd.fast = true
		return
	}
	f.cmd.timeout = cmp.Or(max(f.cmd.timeout, 0), reconnectWait)
}

// Complete implements fdengine.Completion.
func (f *firedCmd) Complete(_ fdengine.Command, err error) {
	if f.waiting != nil {
		f.waiting.Store(false)
	}
	switch fate := fdengine.FateOf(err); {
	case err == nil || err == Nil:
		f.counts.succeeded.Add(1)
	case fate == fdengine.Answered:
		f.counts.failed.Add(1)
	case fate == fdengine.NotSent:
		f.counts.dropped.Add(1)
	default:
		f.counts.maybe.Add(1)
	}
	f.cmd.Reset("") // releases large buffers
	f.counts, f.waiting = nil, nil
	firedCmds.Put(f)
}

// Fire sends a copy of cmd and discards the reply, for heartbeats, counters and notifications. It
// never blocks. cmd and its arguments stay the caller's and may be reused as soon as Fire returns.
//
// The command is dropped if the queue is full or the server is known to be unreachable. In an outage
// Fire triggers a reconnect, and one command at a time for each primary waits up to a second (or its
// own timeout) for it. If no dial has failed in the last second, all commands wait, so that an
// infrequent sender loses nothing after the server is back.
// Ordering, redirects and retries are those of [Client.TrySubmit]; Shutdown drains what is queued.
//
// An error means that the command was dropped at once, and may be ignored: Stats.Fire counts every
// outcome. Blocking commands, and commands for all nodes of a cluster, are always dropped.
func (c *Client) Fire(cmd *Cmd) error {
	f := firedCmds.Get().(*firedCmd)
	f.counts = &c.fires
	f.counts.calls.Add(1)
	err := errPanicked
	defer func() {
		if err != nil {
			f.Complete(nil, err)
		}
	}()
	err = c.fire(f, cmd)
	return err
}

// fire copies cmd into f and submits the copy.
func (c *Client) fire(f *firedCmd, cmd *Cmd) error {
	if cmd == nil {
		return failure.NotSent(nil, errNoName)
	}
	f.load(cmd)
	submit := func(done fdengine.Completion) error {
		if err := f.cmd.check(); err != nil {
			return failure.NotSent(nil, err)
		}
		f.limitWait(c.likelyNode(&f.cmd))
		return c.dispatchTrySubmit(&f.cmd, done)
	}
	if c.hooks != nil {
		return c.hooks.newCall(&f.cmd).trySubmit(f, submit)
	}
	return submit(f)
}
