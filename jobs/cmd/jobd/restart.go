package main

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/incurable"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// noRestartCode finds --no-restart-exit-code in args, even after a flag that stops the usual parsing.
func noRestartCode(args []string) int {
	c := &cobra.Command{FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true}}
	c.InitDefaultHelpFlag()
	code := c.Flags().Uint8(noRestartFlag, exitFailed, "")
	if c.ParseFlags(args) != nil {
		return exitFailed
	}
	return int(*code)
}

// markBadFile marks an error about the file of a flag as incurable, unless it comes from the file
// system: a missing or unreadable file may yet be provided, and a full disk may get room.
func markBadFile(err error) error {
	_, path := errors.AsType[*fs.PathError](err)
	_, system := errors.AsType[syscall.Errno](err)
	if (path || system) && !errors.Is(err, syscall.EISDIR) {
		return err
	}
	return incurable.Mark(err)
}

// lacksPEM reports whether name is a directory, or a file with contents but without that PEM label.
// An empty file may be in the middle of a renewal.
func lacksPEM(name, label string) bool {
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		return err == nil && info.IsDir()
	}
	b, err := textfile.Read(name)
	return err == nil && len(b) > 0 && !bytes.Contains(b, []byte(label+"-----"))
}
