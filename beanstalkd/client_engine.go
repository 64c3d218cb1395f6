package beanstalkd

import (
	"context"
	"iter"

	"github.com/fdengine/fullduplex/fdengine"
)

// Do sends cmd and waits for its result. See [fdengine.Engine.Do].
func (c *Client) Do(ctx context.Context, cmd fdengine.Command) error { return c.engine.Do(ctx, cmd) }

// DoBatch pipelines cmds in order, waits for all of them and returns the first error. errs is nil
// or receives the result of each command. See [fdengine.Engine.DoBatch].
func (c *Client) DoBatch(ctx context.Context, cmds []fdengine.Command, errs []error) error {
	return c.engine.DoBatch(ctx, cmds, errs)
}

// Submit queues cmd and returns without waiting for the reply. If and only if it returns nil, done
// is called exactly once with the result. See [fdengine.Engine.Submit].
func (c *Client) Submit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) error {
	return c.engine.Submit(ctx, cmd, done)
}

// TrySubmit is like [Client.Submit], but returns [fdengine.ErrQueueFull] instead of blocking.
func (c *Client) TrySubmit(cmd fdengine.Command, done fdengine.Completion) error {
	return c.engine.TrySubmit(cmd, done)
}

// SubmitAll pipelines any number of jobs in bounded memory, and yields each with its result in the
// original order. For other commands, use [fdengine.SubmitAll].
func (c *Client) SubmitAll(ctx context.Context, puts iter.Seq[*Put]) iter.Seq2[*Put, error] {
	return fdengine.SubmitAll(ctx, c.engine, puts)
}

// Withdraw cancels a command that was passed to Submit. See [fdengine.Engine.Withdraw].
func (c *Client) Withdraw(cmd fdengine.Command) { c.engine.Withdraw(cmd) }

// Stream returns a stream, which sends commands in order. Once a command may not have run, the
// stream sends none of the later ones.
func (c *Client) Stream() *fdengine.Stream { return c.engine.Stream() }

// Ping checks that the server answers.
func (c *Client) Ping(ctx context.Context) error { return c.engine.Ping(ctx) }

// Ready returns a channel that is closed once the client has had a usable connection. The client
// dials only when it has a command to send; use [Client.Ping] to make it connect.
func (c *Client) Ready() <-chan struct{} { return c.engine.Ready() }

// Flush waits until the client has no pending commands or ctx is done. It reports no command's error,
// and does not wait for the callbacks of Submit. Before the program exits, use [Client.Shutdown].
func (c *Client) Flush(ctx context.Context) error { return c.engine.Flush(ctx) }

// Shutdown rejects new commands and waits for the accepted ones. If ctx is done first, it fails the
// rest. See [fdengine.Engine.Shutdown].
func (c *Client) Shutdown(ctx context.Context) (fdengine.Report, error) {
	return c.engine.Shutdown(ctx)
}

// Close fails all pending commands with [fdengine.ErrClosed] and closes the connection, without
// waiting. Use [Client.Done] to wait until the client has stopped.
func (c *Client) Close() error { return c.engine.Close() }
