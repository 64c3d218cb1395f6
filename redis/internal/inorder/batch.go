// Package inorder runs a pipeline so that its commands on one key take effect in order.
//
// A server can refuse one command and run the next. The engine retries each refused command by
// itself, which would then run it too late. A Batch therefore holds back the refused commands whose
// order matters until all others are answered. It then resends them in order, or fails those that a
// later command has overtaken. Backoff and the limit on outages stay with the engine: see
// Batch.plan. Nothing is compared or allocated until the first refusal.
package inorder

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// ErrOvertaken is exported as redis.ErrOvertaken.
var ErrOvertaken = errors.New("redis: a later command of the pipeline on the same key ran first")

// Source is what a Batch needs from the client. i is the index of a command.
type Source interface {
	// Describe returns a nil entry for a command that cannot be sent. It may run on a reader.
	Describe(i int) (*command.Entry, *command.Args)
	// Home returns the engine that serves a command now, and the address of its server.
	Home(i int) (*fdengine.Engine, string)
	// Fail replaces the reply of a command with an error.
	Fail(i int, err error)
	// Judge returns the protocol's verdict on an error reply.
	Judge(frame []byte) fdengine.Verdict
	// Bare returns what to resend in place of an aborted Wrapper, and the engine for it.
	Bare(Wrapper) (fdengine.Command, *fdengine.Engine)
	// Resending is called with 1 before an engine gives up a command, and with -1 when the batch ends.
	Resending(delta int64)
	// ErrorOf and ReplyOf convert between an error reply and the error that a caller gets for it.
	ErrorOf(*failure.Reply) error
	ReplyOf(error) *failure.Reply
}

// Wrapper is a command in a transaction that the client added.
type Wrapper interface {
	// Aborted reports whether its last verdict was on a refusal of that transaction, which the bare
	// command may not get.
	Aborted() bool
}

// Clock makes the limits of a call span all its steps.
type Clock struct {
	Began     time.Time // timeouts count from here
	MaxOutage time.Duration
	GaveUp    bool // a command has waited out an outage, so later steps wait for none
}

// firstOutage is how long the engine waits by default for a server that it has never reached.
const firstOutage = 5 * time.Second

// Note takes the outcome of a command. reply is the error reply that err is, or nil.
func (c *Clock) Note(err error, reply *failure.Reply) {
	if err == nil || c.GaveUp {
		return
	}
	if v, _ := failure.Judge(reply, ""); v.Then != fdengine.Deliver || errors.Is(err, fdengine.ErrUnavailable) {
		c.GaveUp = time.Since(c.Began) >= min(c.MaxOutage, firstOutage)
	}
}

// Options describe where a Batch runs.
type Options struct {
	Clock
	Engine   *fdengine.Engine  // gets the first attempt
	Rerouter fdengine.Rerouter // of Engine; may be nil
	Budget   int               // Options.Budget of Engine
	Sharded  bool              // see command.NewFootprints
}

// Batch is one pipeline. Call Reset, Add for each command, and Do; it can then be used again. It
// belongs to one goroutine.
type Batch struct {
	Options
	source  Source
	members []member
	first   flight
	errs    []error     // for a caller that passes none
	holding atomic.Bool // Source.Resending was called
}

// Reset starts an empty batch.
func (b *Batch) Reset(source Source, o Options) { b.source, b.Options = source, o }

// Add appends a command, which must implement fdengine.Speccer.
func (b *Batch) Add(cmd fdengine.Command) {
	b.members = append(b.members, member{cmd: cmd.(speccer), flight: &b.first, index: int32(len(b.members))})
}

// NoReplay keeps command i from being replayed after a lost connection.
func (b *Batch) NoReplay(i int) { b.members[i].noReplay = true }

// Do is like [fdengine.Engine.DoBatch].
func (b *Batch) Do(ctx context.Context, errs []error) error {
	if errs == nil {
		b.errs = append(b.errs, make([]error, len(b.members))...)
		errs = b.errs
	}
	f := &b.first
	f.batch, f.engine = b, b.Engine
	for i := range b.members {
		f.sent = append(f.sent, b.members[i].command())
	}
	err := f.engine.DoBatch(ctx, f.sent, errs)
	if len(errs) == len(b.members) && (f.skipped || f.holding.Load()) {
		outcomes := make([]error, len(errs)) // so that errs can stay on the caller's stack
		f.collect(errs, outcomes)
		b.resend(ctx, outcomes)
		copy(errs, outcomes)
		err = fdengine.BatchError(errs...)
	}
	if b.holding.Load() {
		b.source.Resending(-1)
	}
	clear(b.members)
	clear(b.errs)
	clear(f.sent)
	*b = Batch{members: b.members[:0], errs: b.errs[:0], first: flight{sent: f.sent[:0]}}
	return err
}

// footprints is a set of members.
type footprints struct {
	source Source
	set    command.Footprints
}

func (b *Batch) footprints() *footprints {
	return &footprints{b.source, command.NewFootprints(b.Sharded)}
}

func (s *footprints) add(m *member) {
	if e, args := s.source.Describe(int(m.index)); e != nil {
		s.set.Add(e, args)
	}
}

func (s *footprints) conflicts(m *member) bool {
	e, args := s.source.Describe(int(m.index))
	return e != nil && s.set.Conflicts(e, args)
}

// repeatable reports whether m is a read that may simply run again.
func (b *Batch) repeatable(m *member) bool {
	e, _ := b.source.Describe(int(m.index))
	return e != nil && e.IsRead() && m.cmd.Spec().Class == fdengine.Replay
}
