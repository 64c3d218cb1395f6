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

// client is the API that the Redis and beanstalkd clients have in common.
type client interface {
	Do(ctx context.Context, cmd fdengine.Command) error
	Submit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) error
	Stream() *fdengine.Stream
	Engine() *fdengine.Engine
	Shutdown(ctx context.Context) (fdengine.Report, error)
	Close() error
	Done() <-chan struct{}
}

// kit bundles the fake server protocol, client constructor and test commands for Redis or
// beanstalkd.
type kit struct {
	name    string
	dialect dialect
	open    func(network *memnet.Network, secure bool, o fdengine.Options) (client, error)
	call    func(name string, replay bool, size int) *call // creates a command whose payload is padded to size bytes
	five    func(v variant) *pipeline
}

func kits() []kit { return []kit{redisKit(0), beanstalkKit(false)} }

type role int

const (
	plain    role = iota
	canceled      // the caller cancels the command after it is written
	streams       // the command is sent on a Stream
)

// call is one test command and its outcome.
type call struct {
	name   string
	cmd    fdengine.Command
	role   role
	replay bool
	enc    []byte       // the encoded request
	tokens []string     // strings that identify the command in the server's record of executions
	own    func() error // returns an error if the reply does not belong to this command

	since time.Time
	done  chan struct{} // closed with the first outcome
	times int
	err   error
	took  time.Duration
}

// newCall returns a call for cmd. The argument like must be a second, identical command, which is
// encoded to get the request bytes.
func newCall(name string, replay bool, cmd, like fdengine.Command, own func() error, tokens ...string) *call {
	enc, err := like.AppendRequest(nil)
	if err != nil {
		panic(err)
	}
	return &call{name: name, cmd: cmd, replay: replay, enc: enc, tokens: tokens, own: own, since: time.Now(), done: make(chan struct{})}
}

// Complete implements fdengine.Completion.
func (c *call) Complete(_ fdengine.Command, err error) {
	c.times++
	if c.times == 1 {
		c.err, c.took = err, time.Since(c.since)
		close(c.done)
	}
}

// pipeline holds the five commands that are exposed to a cut, and two follow-up commands: after is
// independent, and next continues the Stream.
type pipeline struct {
	five        []*call
	after, next *call
}

// pipe returns a pipeline of five commands, of which the third is canceled and the fourth is sent
// on a Stream. It then rotates the commands left by n.
func pipe(n int, after, next *call, five ...*call) *pipeline {
	five[2].role, five[3].role = canceled, streams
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
