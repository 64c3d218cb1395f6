//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd || windows)

package state

import "os"

// lock does nothing on this platform. The user must ensure that two runs do not share a state file.
func lock(*os.File) error { return nil }

func unlockAndClose(f *os.File) error { return f.Close() }
