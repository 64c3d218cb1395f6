// Package beanstalkd is a beanstalkd client for applications.
//
// A [Client] puts jobs and runs other commands over one pipelined connection that all goroutines
// share. A [Consumer] reserves jobs over a dedicated connection, because a reservation belongs to
// its connection. A [Put] holds a job and receives its id; a [Cmd] is any other command. An error
// reply is a [*ServerError]: match it with [errors.Is] against values such as [ErrNotFound].
//
// The server has neither replication nor deduplication. A Put that may have been stored is
// therefore not retried unless it opts in, and fails with [fdengine.ErrMaybeExecuted]. Old
// connections cannot be fenced either: after a timeout, the server may store such a job later than
// those sent on the next connection.
package beanstalkd

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
)

// Client puts jobs and runs other commands over one connection that all callers share. It is safe
// for concurrent use. It dials on first use and reconnects automatically.
//
// A command is a [*Put] or a [*Cmd]. Its error is a [*ServerError], another error of this package,
// or a [*fdengine.CallError]; [fdengine.FateOf] reports whether the command may have run.
type Client struct {
	engine *fdengine.Engine
	pool   *pool.Pool
	done   chan struct{}
}

// New makes a Client. It does not dial; an error means that o is not valid.
func New(o Options) (*Client, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	p, err := pool.New(o.pool(nil))
	if err != nil {
		return nil, err
	}
	e, err := fdengine.New(o.engine(p))
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	c := &Client{engine: e, pool: p, done: make(chan struct{})}
	go func() {
		<-e.Done()
		_ = p.Close() // reports nothing that a caller could act on
		<-p.Done()
		close(c.done)
	}()
	return c, nil
}

// Engine is the engine behind the client, for what the client does not offer.
func (c *Client) Engine() *fdengine.Engine { return c.engine }

// Usage is a snapshot of engine and pool.
type Usage struct {
	Engine fdengine.Stats // zero for a Consumer, which has none
	Pool   pool.Stats
}

// Usage returns a snapshot; its parts are taken one after the other.
func (c *Client) Usage() Usage { return Usage{Engine: c.engine.Stats(), Pool: c.pool.Stats()} }

// Done is closed when the client has ended and its goroutines and connections are gone.
func (c *Client) Done() <-chan struct{} { return c.done }

// The methods below are Do with one command each, of which the function of the same name tells more.
// For many jobs use Submit, DoBatch or a Stream.

// Put stores p and returns its id, which is in p too, with the warning that it is buried.
func (c *Client) Put(ctx context.Context, p *Put) (id uint64, err error) {
	if err := c.Do(ctx, p); err != nil {
		return 0, err
	}
	return p.ID, nil
}

// PutIn is Put into the given tube.
func (c *Client) PutIn(ctx context.Context, tube string, p *Put) (id uint64, err error) {
	p.Tube = tube
	return c.Put(ctx, p)
}

// ask sends cmd and reads its reply.
func ask[T any](ctx context.Context, c *Client, cmd *Cmd, read func(*Cmd) (T, error)) (T, error) {
	if err := c.Do(ctx, cmd); err != nil {
		var none T
		return none, err
	}
	return read(cmd)
}

// Peeked is a job that was looked at, and not reserved.
type Peeked struct {
	ID   uint64
	Body []byte
}

func peeked(cmd *Cmd) (Peeked, error) {
	id, body, err := cmd.Job()
	return Peeked{id, bytes.Clone(body)}, err
}

// Peek shows a job. ErrNotFound when there is none, as for the next three.
func (c *Client) Peek(ctx context.Context, id uint64) (Peeked, error) {
	return ask(ctx, c, Peek(id), peeked)
}

// PeekReady shows the next ready job of a tube, empty for the client's.
func (c *Client) PeekReady(ctx context.Context, tube string) (Peeked, error) {
	return ask(ctx, c, PeekReady(tube), peeked)
}

// PeekDelayed shows the delayed job of a tube that becomes ready first.
func (c *Client) PeekDelayed(ctx context.Context, tube string) (Peeked, error) {
	return ask(ctx, c, PeekDelayed(tube), peeked)
}

// PeekBuried shows the next buried job of a tube.
func (c *Client) PeekBuried(ctx context.Context, tube string) (Peeked, error) {
	return ask(ctx, c, PeekBuried(tube), peeked)
}

// Kick makes at most bound jobs of a tube ready, and says how many it were.
func (c *Client) Kick(ctx context.Context, tube string, bound int) (int, error) {
	return ask(ctx, c, Kick(tube, bound), (*Cmd).Count)
}

// KickJob makes a buried or delayed job ready.
func (c *Client) KickJob(ctx context.Context, id uint64) error { return c.Do(ctx, KickJob(id)) }

// PauseTube lets no job of a tube be reserved for d, in whole seconds, rounded up.
func (c *Client) PauseTube(ctx context.Context, tube string, d time.Duration) error {
	return c.Do(ctx, PauseTube(tube, d))
}

// Stats are the statistics of the server.
func (c *Client) Stats(ctx context.Context) (Stats, error) {
	return ask(ctx, c, ServerStats(), (*Cmd).Stats)
}

// StatsJob are the statistics of a job.
func (c *Client) StatsJob(ctx context.Context, id uint64) (Stats, error) {
	return ask(ctx, c, StatsJob(id), (*Cmd).Stats)
}

// StatsTube are the statistics of a tube. ErrNotFound when nobody uses or watches it and it has no job.
func (c *Client) StatsTube(ctx context.Context, tube string) (Stats, error) {
	return ask(ctx, c, StatsTube(tube), (*Cmd).Stats)
}

// ListTubes are the tubes that there are.
func (c *Client) ListTubes(ctx context.Context) ([]string, error) {
	return ask(ctx, c, ListTubes(), (*Cmd).List)
}
