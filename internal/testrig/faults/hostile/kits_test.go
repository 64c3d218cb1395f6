package hostile

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// client is what both bindings offer.
type client interface {
	Do(ctx context.Context, cmd fdengine.Command) error
	Submit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) error
	Stream() *fdengine.Stream
	Engine() *fdengine.Engine
	Shutdown(ctx context.Context) (fdengine.Report, error)
	Close() error
	Done() <-chan struct{}
}

// kit is one binding with what its server speaks.
type kit struct {
	name    string
	dialect dialect
	open    func(network *memnet.Network, secure bool, o fdengine.Options) (client, error)
	call    func(name string, replay bool, size int) *call // padded to size
	five    func(v variant) *pipeline
}

func kits() []kit { return []kit{redisKit(0), beanstalkKit(false)} }

type role int

const (
	plain   role = iota
	leaves       // its caller leaves when it is on the wire
	streams      // it is on a Stream
)

// call is one command: what it is, and what became of it.
type call struct {
	name   string
	cmd    fdengine.Command
	role   role
	replay bool
	enc    []byte       // what it is on the wire
	tokens []string     // what the server notes when it is carried out
	own    func() error // says why what it was answered with is not its own

	since time.Time
	done  chan struct{} // closed with the first outcome
	times int
	err   error
	took  time.Duration
}

// newCall makes a call of cmd. like is another of the same, to see what it is on the wire.
func newCall(name string, replay bool, cmd, like fdengine.Command, own func() error, tokens ...string) *call {
	enc, err := like.AppendRequest(nil)
	if err != nil {
		panic(err)
	}
	return &call{name: name, cmd: cmd, replay: replay, enc: enc, tokens: tokens, own: own, since: time.Now(), done: make(chan struct{})}
}

// Complete implements fdengine.Completion.
func (c *call) Complete(_ fdengine.Command, err error) {
	if c.times++; c.times == 1 {
		c.err, c.took = err, time.Since(c.since)
		close(c.done)
	}
}

// pipeline is the five commands that are cut, and two that come when it is over: another caller's, and the next of
// the Stream.
type pipeline struct {
	five        []*call
	after, next *call
}

// pipe makes a pipeline of five, the third of which is left and the fourth on a Stream, and turns it n times.
func pipe(n int, after, next *call, five ...*call) *pipeline {
	five[2].role, five[3].role = leaves, streams
	return &pipeline{slices.Concat(five[n:], five[:n]), after, next}
}

func (p *pipeline) all() []*call { return append(slices.Clone(p.five), p.after, p.next) }

func pad(name string, size int) string { return name + strings.Repeat(" ", max(0, size-len(name))) }

func class(replay bool) carry.Class {
	if replay {
		return carry.Replay
	}
	return carry.NoRetry
}

func same(want, got string, err error) error {
	if err == nil && strings.TrimSpace(got) != want {
		err = fmt.Errorf("%.40s got the reply %.40q", want, got)
	}
	return err
}
