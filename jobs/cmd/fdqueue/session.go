package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/manage"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/redis"
)

// How long a command waits for a server that does not answer.
const (
	connectWait = 5 * time.Second
	outageWait  = 15 * time.Second // once connected
)

// session is one command's connection to a set. Its queue is that of --queue, or else of the URL.
type session struct {
	target
	worker   redis.QueueWorker
	json     bool
	out, err io.Writer
}

// action is the body of a command that talks to a set.
type action func(ctx context.Context, s *session, args []string) error

// withSession makes c run the action.
func (f *flags) withSession(c *cobra.Command, do action) *cobra.Command {
	c.RunE = func(c *cobra.Command, args []string) error {
		targets, err := f.targets()
		if err != nil {
			return err
		}
		if len(targets) > 1 {
			return errors.New("--to is repeated: only serve takes several sets")
		}
		s := &session{target: targets[0], json: f.json, out: c.OutOrStdout(), err: c.ErrOrStderr()}
		if queue := c.Flags().Lookup("queue"); queue != nil && queue.Changed {
			s.queue = queue.Value.String()
			if s.queue == "" { // an unset shell variable must not select all queues
				return errors.New("--queue is empty")
			}
		}

		ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGINT, syscall.SIGTERM) // an interrupted change still reports its count
		defer stop()
		context.AfterFunc(ctx, stop) // a second signal kills the process
		s.options.Engine.MaxOutage = outageWait
		connecting, cancel := context.WithTimeout(ctx, connectWait)
		defer cancel()
		client, err := redis.Open(connecting, s.options)
		if err != nil {
			return err
		}
		defer client.Close()
		s.worker = redis.QueueWorker{Client: client, Set: s.set}
		return do(ctx, s, args)
	}
	return c
}

func queueFlag(c *cobra.Command, usage string) { c.Flags().String("queue", "", usage) }

// chosen returns the session's queue, or none for all.
func (s *session) chosen() []string {
	if s.queue == "" {
		return nil
	}
	return []string{s.queue}
}

// change is the JSON form of something that a command has done.
type change struct {
	Result string `json:"result"` // such as "paused"
	Queue  string `json:"queue,omitempty"`
	ID     string `json:"id,omitempty"`
	Count  *int64 `json:"count,omitempty"` // of jobs
}

// report prints a line such as "paused mail" or "canceled 2 jobs".
func (s *session) report(c change) {
	switch {
	case s.json:
		_ = text.WriteJSON(s.out, c)
	case c.Count != nil:
		fmt.Fprintln(s.out, c.Result, manage.Jobs(*c.Count))
	default:
		manage.PrintVerb(s.out, c.Result)(cmp.Or(c.ID, c.Queue))
	}
}
