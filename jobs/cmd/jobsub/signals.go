package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// interruptible returns a context that is canceled by a signal. The first SIGINT or SIGTERM calls
// the function first and cancels ctx. A second signal calls the function last and exits the
// process. The returned stop function restores the previous signal handling.
func interruptible(parent context.Context, first, last func()) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	quit := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := 1; ; n++ {
			select {
			case <-signals:
				if n > 1 {
					last()
					os.Exit(exitInterrupted)
				}
				first()
				cancel()
			case <-quit:
				return
			}
		}
	})
	return ctx, func() {
		signal.Stop(signals)
		close(quit)
		wg.Wait()
		cancel()
	}
}
