// Package jobs talks to a job controller: one node, or several of which one is the primary. It is a binding on the
// engine of package fdengine: one connection that all callers share, which follows the primary. When that dies, what
// was under way is sent again to the next one, and callers see nothing but a pause. Package wire says what requests
// and refusals mean; a refusal is an error that matches its word:
//
//	errors.Is(err, wire.Conflict)
//
// A command that ends because there was no primary for too long matches cluster.ErrClusterNotReady.
//
// Worker runs a function for each job of a queue.
package jobs

import (
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/pool"
)

// Client is a connection to the primary. Its methods may be called from any goroutine. It dials when there is work.
type Client struct {
	o       Options
	masters *cluster.Masters
	pool    *pool.Pool
	engine  *fdengine.Engine
	done    chan struct{}
}

// New makes a Client. An error means that o is not valid: nothing is dialed yet.
func New(o Options) (*Client, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	c := &Client{o: o, done: make(chan struct{})}
	addrs, _ := cluster.ParseAddrs(o.Addrs, DefaultPort)
	c.masters = cluster.NewMasters(cluster.MastersOptions{Addrs: addrs, Ask: c.o.ask})
	p, err := pool.New(c.o.pool(c.masters.Find))
	if err == nil {
		c.pool = p
		c.engine, err = fdengine.New(c.o.engine(p))
	}
	if err != nil {
		c.masters.Close()
		return nil, err
	}
	go c.run()
	return c, nil
}

// run makes a member heard of, which also connects it again when its primary has died, and cleans up in the end.
func (c *Client) run() {
	defer close(c.done)
	for open := c.o.Member != nil; open; {
		_ = c.engine.Ping(context.Background()) // ends with the engine at the latest
		select {
		case <-time.After(beat):
		case <-c.engine.Done():
			open = false
		}
	}
	<-c.engine.Done()
	_ = c.pool.Close()
	<-c.pool.Done()
	c.masters.Close()
	<-c.masters.Done()
}

// do sends one request. When ctx ends first it returns at once; FateOf the error says whether it may have run.
func do[T any](ctx context.Context, c *Client, q wire.Request, read func([]byte) (T, error)) (T, error) {
	cmd := &command[T]{request: q, read: read, failFast: c.o.FailFast}
	err := c.engine.Do(ctx, cmd)
	return cmd.reply, err
}

func (c *Client) ok(ctx context.Context, q wire.Request) error {
	_, err := do(ctx, c, q, readOK)
	return err
}

// Submit makes a job, once, however often it has to be sent. An empty ID is made up, which is good for this call
// alone: who may submit a job again later gives it one. Besides what fdengine.FateOf tells, errors are wire.Conflict
// and wire.Expired.
func (c *Client) Submit(ctx context.Context, j wire.Job) (*Submission, error) {
	s := c.submission(j)
	return s, c.engine.Do(ctx, s)
}

// SubmitAll submits jobs as they come, 4,096 at a time, and yields each with its outcome, in their order.
// The deadline of ctx bounds them; to end it otherwise does not take back what is under way.
func (c *Client) SubmitAll(ctx context.Context, jobs iter.Seq[wire.Job]) iter.Seq2[*Submission, error] {
	return fdengine.SubmitAll(ctx, c.engine, func(yield func(*Submission) bool) {
		for j := range jobs {
			if !yield(c.submission(j)) {
				return
			}
		}
	})
}

func (c *Client) submission(j wire.Job) *Submission {
	if j.ID == "" {
		j.ID = rand.Text()
	}
	return &Submission{Job: j, failFast: c.o.FailFast}
}

// Get returns a job, or nil when there is none of that id (any more).
func (c *Client) Get(ctx context.Context, id string) (*wire.Record, error) {
	return do(ctx, c, wire.Get{ID: id}, wire.ReadJob)
}

// List returns a page of jobs, oldest first.
func (c *Client) List(ctx context.Context, q wire.List) (wire.Page, error) {
	return do(ctx, c, q, wire.ReadPage)
}

// All yields the jobs of all pages. An error is the last thing it yields.
func (c *Client) All(ctx context.Context, q wire.List) iter.Seq2[wire.Record, error] {
	return func(yield func(wire.Record, error) bool) {
		for {
			p, err := c.List(ctx, q)
			if err != nil {
				yield(wire.Record{}, err)
				return
			}
			for _, j := range p.Jobs {
				if !yield(j, nil) {
					return
				}
			}
			if q.After = p.Next; p.Next == 0 {
				return
			}
		}
	}
}

// Cancel ends a job that has not ended: it will not run again. Errors: wire.NoJob, wire.Ended.
func (c *Client) Cancel(ctx context.Context, id string) error { return c.ok(ctx, wire.Cancel{ID: id}) }

// Retry lets a failed job run again, with all its tries. Errors: wire.NoJob, wire.Ended.
func (c *Client) Retry(ctx context.Context, id string) error { return c.ok(ctx, wire.Retry{ID: id}) }

// Stats returns queues, members and nodes as they are now.
func (c *Client) Stats(ctx context.Context) (wire.Stats, error) {
	return do(ctx, c, wire.GetStats{}, wire.ReadStats)
}

// Lease returns jobs to work on, as wire describes it. It is retried under a request id, so a lost reply spends no
// try. It holds back everything else on the connection while it waits: a Worker has a Client for that alone. If ctx
// ends first, jobs may have been leased; each then loses a try when its lease expires.
func (c *Client) Lease(ctx context.Context, q wire.Lease) ([]wire.Record, error) {
	return c.lease(ctx, q, false)
}

func (c *Client) lease(ctx context.Context, q wire.Lease, confirm bool) ([]wire.Record, error) {
	first := &command[[]wire.Record]{
		request: wire.LeaseOnce{Lease: q, ID: rand.Text(), Confirm: confirm}, read: wire.ReadJobs, failFast: c.o.FailFast,
	}
	if err := c.engine.Do(ctx, first); !errors.Is(err, wire.Invalid) {
		return first.reply, err
	}
	// A version 1 leader does not know the options. Its predecessor may have run the first request.
	leased, err := do(ctx, c, q, wire.ReadJobs)
	if e, ok := errors.AsType[*fdengine.CallError](err); ok && first.maybeRan {
		err = &fdengine.CallError{Fate: fdengine.MaybeExecuted, Sends: e.Sends, Class: e.Class, Cause: e.Cause}
	}
	return leased, err
}

// Renew makes the lease of j end after d from now. Error: wire.Stale.
func (c *Client) Renew(ctx context.Context, j *wire.Record, d time.Duration) error {
	return c.ok(ctx, wire.Renew{ID: j.ID, Token: j.Token, For: d})
}

// Done ends a job with its result. Error: wire.Stale.
func (c *Client) Done(ctx context.Context, j *wire.Record, result []byte) error {
	return c.ok(ctx, wire.Finish{ID: j.ID, Token: j.Token, Output: result})
}

// Fail ends a run of a job: it runs again after a pause, as long as it has tries. Error: wire.Stale.
func (c *Client) Fail(ctx context.Context, j *wire.Record, output []byte) error {
	return c.ok(ctx, wire.Finish{ID: j.ID, Token: j.Token, Failed: true, Output: output})
}

// Engine is what the client runs on, for who submits many Submissions with a fdengine.Completion.
func (c *Client) Engine() *fdengine.Engine { return c.engine }

// Close fails what is under way and returns when everything has ended. For who wants the answers first there is
// Engine().Shutdown.
func (c *Client) Close() error {
	err := c.engine.Close()
	<-c.done
	return err
}
