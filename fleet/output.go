//go:build unix

package main

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fleet/internal/config"
)

// isCaptured reports whether standard output is a file or pipe of its own. Anything else is a
// terminal or a log, where the output of several attempts does no harm.
func isCaptured(out, errs *os.File) bool {
	o, err := out.Stat()
	e, _ := errs.Stat()
	return err == nil && o.Mode()&os.ModeCharDevice == 0 && !os.SameFile(o, e)
}

// holdTime returns how long the start of a tool's standard output is kept back. An error message is
// short, and the tool exits soon after it, while anything else must stream. A tool that prints its
// errors there gets longer, since a report of its progress may precede them.
func holdTime(tool *config.Tool) time.Duration {
	if slices.ContainsFunc(tool.Failures, func(r config.Rule) bool { return r.Stdout != "" }) {
		return 5 * time.Second
	}
	return time.Second
}

// dropOutput keeps the output of the failed attempt from preceding that of the next. If it is too
// late, only the mode always allows the failover.
func (b *balancer) dropOutput() error {
	size, dropped := b.held.Drop()
	b.held = nil
	switch {
	case size == 0:
	case dropped:
		b.logf("dropped %d bytes of the failed attempt's standard output", size)
	case b.mode == policy.Always:
		b.logf("%d bytes of the failed attempt are already in standard output", size)
	default:
		return errors.New("its output would follow that of the failed attempt: redirect each run to a file of its own with >, or add >&2 if it is only a log")
	}
	return nil
}
