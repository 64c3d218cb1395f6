package main

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/incurable"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/sigcatch"
	"github.com/fdengine/fullduplex/jobs/server"
)

const stopTimeout = 30 * time.Second

// serve runs one node until it gets SIGINT or SIGTERM, or fails.
func serve(ctx context.Context, f *flags, s std) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	hangups := sigcatch.Hangups()
	sigcatch.SIGPIPE()
	o, done, err := f.options(s)
	defer done()
	if err != nil {
		return err
	}
	f.warnAtStartup(s.err)
	limitMemory()
	node, err := server.Start(o)
	switch {
	case errors.Is(err, queue.ErrBadSnapshot) && f.restore != "":
		return markBadFile(err)
	case errors.Is(err, syscall.ENOTDIR), err != nil && f.dir == "":
		return incurable.Mark(err)
	case err != nil:
		return err
	}
	fmt.Fprintf(s.out, "jobd serves at %s, everything is in %s\n", node.Addr(), f.dir)
	for err == nil && ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case err = <-node.Failed():
		case <-hangups:
			f.tls.Reload()
		}
	}
	stop() // a second signal kills the process immediately
	closed := make(chan error, 1)
	go func() { closed <- node.Close() }()
	select {
	case closeErr := <-closed:
		return errors.Join(err, closeErr)
	case <-time.After(stopTimeout): // exiting is safe: everything acknowledged is already on disk
		return errors.Join(err, fmt.Errorf("shutdown took more than %v: check the disk and the limit of open files", stopTimeout))
	}
}
