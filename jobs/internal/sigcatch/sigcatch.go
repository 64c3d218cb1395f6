// Package sigcatch keeps the signals that a server survives from killing its process.
package sigcatch

import (
	"os"
	"os/signal"
	"syscall"
)

// SIGPIPE catches SIGPIPE, so that a write to a closed standard output or error fails
// instead of killing the process. It avoids signal.Ignore, which child processes would inherit.
func SIGPIPE() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// Hangups returns a channel that receives SIGHUP, so that the signal does not kill the
// process. The handler is never removed, because SIGHUP may also arrive during shutdown.
func Hangups() <-chan os.Signal {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	return hangups
}
