package main

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// pipeEvents maps each use of a pipe to its inotify events. It is read-only.
var pipeEvents = [...]uint32{opening: unix.IN_OPEN | unix.IN_ACCESS, reading: unix.IN_ACCESS, writing: unix.IN_MODIFY}

// watchPipes watches the pipes until used is called, which returns the path of one that has been
// used meanwhile, or "".
func watchPipes(pipes []oncePipe) (used func() string) {
	if len(pipes) == 0 {
		return assumeUsed(nil)
	}
	events, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return assumeUsed(pipes)
	}

	paths := map[uint32]string{}
	for _, p := range pipes {
		watch, err := unix.InotifyAddWatch(events, p.path, pipeEvents[p.use]|unix.IN_MASK_ADD)
		if err != nil {
			_ = unix.Close(events)
			return assumeUsed(pipes)
		}
		paths[uint32(watch)] = p.path
	}

	return func() string {
		defer unix.Close(events)
		var first [unix.SizeofInotifyEvent]byte // it begins with the watch
		if _, err := unix.Read(events, first[:]); err != nil {
			return ""
		}
		return paths[binary.NativeEndian.Uint32(first[:])]
	}
}
