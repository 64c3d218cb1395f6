//go:build unix

package child

import (
	"os"
	"os/signal"
)

// A shell starts background jobs with SIGINT ignored, and the programs that the tests interrupt
// would inherit that. Installing a handler prevents it, because a child resets a handled signal to
// its default action.
func init() {
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
}
