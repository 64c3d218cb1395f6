package main

import (
	"os"
	"os/signal"
	"syscall"
)

// catchSIGPIPE catches SIGPIPE, so that a write to a closed standard output or error fails
// instead of killing the process. It avoids signal.Ignore, which child processes would inherit.
func catchSIGPIPE() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// catchHangups returns a channel that receives SIGHUP, so that the signal does not kill the
// process. The handler is never removed, because SIGHUP may also arrive during shutdown.
func catchHangups() <-chan os.Signal {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	return hangups
}
