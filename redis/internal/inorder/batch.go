// Package inorder runs a pipeline so that its commands on one key take effect in order.
//
// A server can refuse one command and run the next, so a plain retry would run the refused command
// too late. The engine therefore pauses a pipeline at its first refusal and returns the commands
// that have no outcome yet. Package retry decides whether each may be resent. This package fails
// those that a later command has overtaken, and resends the others in order. Nothing is compared or
// allocated until a command fails.
package inorder

import (
	"context"
	"errors"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// ErrOvertaken is exported as redis.ErrOvertaken.
var ErrOvertaken = errors.New("redis: a later command of the pipeline on the same key ran first")

// Source is what a Batch needs from the client. i is the index of a command.
type Source interface {
	// Describe returns a command's table entry and arguments. The entry is nil if the command
	// cannot be sent.
	Describe(i int) (*command.Entry, *command.Args)
	// Home returns the engine that serves a command now.
	Home(i int) *fdengine.Engine
	// Left reports whether err comes from the closed engine of a shard that has left the cluster.
	Left(e *fdengine.Engine, err error) bool
	// Refused reports whether err is an error reply that proves that its command changed no key.
	Refused(err error) bool
	// Fail replaces the reply of a command with an error.
	Fail(i int, err error)
}

// Batch is one pipeline. Set the exported fields, call Add for each command, and then call Do,
// which leaves the Batch empty. It belongs to one goroutine.
type Batch struct {
	Source  Source
	Engine  *fdengine.Engine // the engine for the first attempt
	Sharded bool             // commands touch only the keys that they name; see command.NewFootprints
	// Records holds each command's retry state if the commands have been sent before, and is
	// otherwise nil.
	Records []retry.Record
	// OnResend, if not nil, is called before command i is resent to the engine e.
	OnResend func(i int, e *fdengine.Engine)

	cmds       []fdengine.Command
	noReplay   []bool // per command, whether NoReplay was called; empty if it never was
	states     []attempt.State
	errs       []error // used if the caller of Do passes nil for errs
	submission attempt.Pipeline
}

// Add appends a command, which must implement fdengine.Speccer.
func (b *Batch) Add(cmd fdengine.Command) { b.cmds = append(b.cmds, cmd) }

// Replace puts cmd, another form of the same command, in place of command i.
func (b *Batch) Replace(i int, cmd fdengine.Command) { b.cmds[i] = cmd }

// NoReplay keeps command i from being replayed after a lost connection. Call it after the last Add.
func (b *Batch) NoReplay(i int) {
	b.noReplay = append(b.noReplay, make([]bool, len(b.cmds)-len(b.noReplay))...)
	b.noReplay[i] = true
}

// Do runs the pipeline like [fdengine.Engine.DoBatch]. call is the retry record of the whole
// pipeline; Do starts its clock. errs must be nil or as long as the batch.
func (b *Batch) Do(ctx context.Context, call *retry.Record, errs []error) (err error) {
	if errs == nil {
		b.errs = append(b.errs, make([]error, len(b.cmds))...)
		errs = b.errs
	}
	call.Start()
	for i := range b.Records {
		b.Records[i].GaveUp = call.GaveUp
		b.states = append(b.states, b.Records[i].Submission())
	}
	failed := false
	// The engine may accept only a part of the batch at a time. Each part gets its outcomes before
	// the next is submitted.
	for p, from := &b.submission, 0; from < len(b.cmds); from += p.Submitted {
		*p = attempt.Pipeline{Context: ctx, State: call.Submission()}
		if len(b.noReplay) > 0 {
			p.NoReplay = b.noReplay[from:]
		}
		if len(b.states) > 0 {
			p.Each = b.states[from:]
		}
		if b.Engine.DoBatch(p, b.cmds[from:], errs[from:]) == nil {
			continue
		}
		failed = true
		if part := errs[from:][:p.Submitted]; !Final(p, part) {
			b.settle(ctx, call, p, from, part)
		}
	}
	if failed {
		err = fdengine.BatchError(errs...)
	}
	b.reset()
	return err
}

// Final reports whether errs, the results of the submission p, are final and need no recovery.
func Final(p *attempt.Pipeline, errs []error) bool {
	return p.Release == nil && !slices.ContainsFunc(errs, hasNoReply)
}

// Recover resends or fails the commands of a submission p whose results, errs, are not [Final]. It
// stores the final outcomes in errs.
func (b *Batch) Recover(ctx context.Context, call *retry.Record, p *attempt.Pipeline, errs []error) {
	call.Start()
	b.settle(ctx, call, p, 0, errs)
	b.reset()
}

func (b *Batch) reset() {
	clear(b.cmds)
	clear(b.states)
	clear(b.errs)
	*b = Batch{cmds: b.cmds[:0], noReplay: b.noReplay[:0], states: b.states[:0], errs: b.errs[:0]}
}

func hasNoReply(err error) bool {
	_, ok := err.(*fdengine.CallError)
	return ok
}
