//go:build unix

package main

import (
	"errors"
	"os"

	"github.com/fdengine/fullduplex/cluster/policy"
)

// isCaptured reports whether standard output is a file or pipe of its own. Anything else is a
// terminal or a log, where the output of several attempts does no harm.
func isCaptured(out, errs *os.File) bool {
	o, err := out.Stat()
	e, _ := errs.Stat()
	return err == nil && o.Mode()&os.ModeCharDevice == 0 && !os.SameFile(o, e)
}

// dropOutput keeps the output of the failed attempt from preceding that of the next. If it is too
// late, only the user's own choice allows the failover: the mode always, or a rule that expects the
// failure on standard output.
func (b *balancer) dropOutput() error {
	size, dropped := b.held.Drop()
	b.held = nil
	switch {
	case size == 0:
	case dropped:
		b.logf("dropped %d bytes of the failed attempt's standard output", size)
	case b.mode == policy.Always || b.failedOnStdout:
		b.logf("%d bytes of the failed attempt are already in standard output", size)
	default:
		return errors.New("its output would follow that of the failed attempt: redirect it to a file with >, or add >&2 if it is only a log")
	}
	return nil
}
