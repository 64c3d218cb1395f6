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
		_ = p.Close() // this runs in the background, so nobody can receive the error
		<-p.Done()
		close(c.done)
	}()
	return c, nil
}

// Engine returns the underlying engine, for features that Client does not expose.
func (c *Client) Engine() *fdengine.Engine { return c.engine }

// Usage is a snapshot of the engine and pool statistics.
type Usage struct {
	Engine fdengine.Stats // zero for a Consumer, which has no engine
	Pool   pool.Stats
}

// Usage returns the engine and pool statistics. The two snapshots are not taken atomically.
func (c *Client) Usage() Usage { return Usage{Engine: c.engine.Stats(), Pool: c.pool.Stats()} }

// Done returns a channel that is closed when the client is closed and its goroutines and
// connections are gone.
func (c *Client) Done() <-chan struct{} { return c.done }

// Each method below builds one command and runs it with Do. See the function of the same name for
// details. For many jobs, use Submit, DoBatch or a Stream.

// Put stores the job p and returns its id. It also sets p.ID, and p.Buried if the server had to
// bury the job.
func (c *Client) Put(ctx context.Context, p *Put) (id uint64, err error) {
	if err := c.Do(ctx, p); err != nil {
		return 0, err
	}
	return p.ID, nil
}

// PutIn sets p.Tube to tube and calls [Client.Put].
func (c *Client) PutIn(ctx context.Context, tube string, p *Put) (id uint64, err error) {
	p.Tube = tube
	return c.Put(ctx, p)
}

// ask sends cmd and decodes its reply with read.
func ask[T any](ctx context.Context, c *Client, cmd *Cmd, read func(*Cmd) (T, error)) (T, error) {
	if err := c.Do(ctx, cmd); err != nil {
		var none T
		return none, err
	}
	return read(cmd)
}

// Peeked is a job returned by a peek command. It is not reserved.
type Peeked struct {
	ID   uint64
	Body []byte
}

func peeked(cmd *Cmd) (Peeked, error) {
	id, body, err := cmd.Job()
	return Peeked{id, bytes.Clone(body)}, err
}

// Peek returns the job with the given id without reserving it. Like the other peek methods, it
// returns ErrNotFound if there is no such job.
func (c *Client) Peek(ctx context.Context, id uint64) (Peeked, error) {
	return ask(ctx, c, Peek(id), peeked)
}

// PeekReady returns the next ready job of a tube. An empty tube means Options.Tube.
func (c *Client) PeekReady(ctx context.Context, tube string) (Peeked, error) {
	return ask(ctx, c, PeekReady(tube), peeked)
}

// PeekDelayed returns the delayed job of a tube that will become ready first.
func (c *Client) PeekDelayed(ctx context.Context, tube string) (Peeked, error) {
	return ask(ctx, c, PeekDelayed(tube), peeked)
}

// PeekBuried returns the next buried job of a tube.
func (c *Client) PeekBuried(ctx context.Context, tube string) (Peeked, error) {
	return ask(ctx, c, PeekBuried(tube), peeked)
}

// Kick makes at most bound buried or delayed jobs of a tube ready, and returns their number.
func (c *Client) Kick(ctx context.Context, tube string, bound int) (int, error) {
	return ask(ctx, c, Kick(tube, bound), (*Cmd).Count)
}

// KickJob makes a buried or delayed job ready.
func (c *Client) KickJob(ctx context.Context, id uint64) error { return c.Do(ctx, KickJob(id)) }

// PauseTube prevents the jobs of a tube from being reserved for d, rounded up to whole seconds. The
// pause ends early if the server restarts, or the tube is empty and no connection uses or watches it.
func (c *Client) PauseTube(ctx context.Context, tube string, d time.Duration) error {
	return c.Do(ctx, PauseTube(tube, d))
}

// Stats returns the statistics of the server.
func (c *Client) Stats(ctx context.Context) (Stats, error) {
	return ask(ctx, c, ServerStats(), (*Cmd).Stats)
}

// StatsJob returns the statistics of a job.
func (c *Client) StatsJob(ctx context.Context, id uint64) (Stats, error) {
	return ask(ctx, c, StatsJob(id), (*Cmd).Stats)
}

// StatsTube returns the statistics of a tube. It returns ErrNotFound if the tube has no jobs and no
// connection uses or watches it.
func (c *Client) StatsTube(ctx context.Context, tube string) (Stats, error) {
	return ask(ctx, c, StatsTube(tube), (*Cmd).Stats)
}

// ListTubes returns the names of all existing tubes.
func (c *Client) ListTubes(ctx context.Context) ([]string, error) {
	return ask(ctx, c, ListTubes(), (*Cmd).List)
}
