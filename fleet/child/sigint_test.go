//go:build unix

package child

import (
	"os"
	"os/signal"
)

// A shell starts background jobs with SIGINT ignored, and the programs that the tests interrupt
// would inherit that. A handled signal has its default action in a child.
func init() {
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
}
