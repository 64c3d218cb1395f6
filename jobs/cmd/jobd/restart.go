package main

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/incurable"
)

// noRestartCode returns the value of --no-restart-exit-code in args, or exitFailed. It finds the
// flag even after an invalid flag, at which normal parsing stops.
//
// A node exits with that code if it was removed, its directory is damaged or from a later version,
// a write failed for a reason other than a full disk, or a flag is invalid or names the wrong kind
// of file.
func noRestartCode(args []string) int {
	c := &cobra.Command{FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true}}
	c.InitDefaultHelpFlag()
	code := c.Flags().Uint8(noRestartFlag, exitFailed, "")
	if c.ParseFlags(args) != nil {
		return exitFailed
	}
	return int(*code)
}

// markBadFile marks an error about a file named by a flag as incurable, meaning that a restart will
// not help. File system errors other than EISDIR stay unmarked, because a missing file, a
// permission or a full disk may be fixed before the restart.
func markBadFile(err error) error {
	_, path := errors.AsType[*fs.PathError](err)
	_, system := errors.AsType[syscall.Errno](err)
	if (path || system) && !errors.Is(err, syscall.EISDIR) {
		return err
	}
	return incurable.Mark(err)
}
