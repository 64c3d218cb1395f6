package main

import (
	"os"
	"os/signal"
	"syscall"
)

// outliveLogReader makes a write to a closed standard output or error fail instead of ending the
// process. Unlike signal.Ignore, it is not inherited by child processes.
func outliveLogReader() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// catchHangups keeps SIGHUP from ending the process, for good: one may come during a shutdown too.
func catchHangups() <-chan os.Signal {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	return hangups
}
