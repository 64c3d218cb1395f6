//go:build unix

package manage

import (
	"os"

	"golang.org/x/sys/unix"
)

// pipeHasEnded reports whether f has no data and no writer. A writer gets a second to close it. Only
// Linux is known to report the end without POLLIN.
func pipeHasEnded(f *os.File) bool { return poll(f, 1000) == unix.POLLHUP }

// socketHasData gives the writer little time, because Node.js leaves its end open even if it has nothing to send.
func socketHasData(f *os.File) bool {
	poll(f, 100)
	n, _, _ := unix.Recvfrom(int(f.Fd()), make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
	return n > 0
}

// poll waits until f is readable, and returns its events.
func poll(f *os.File, millis int) int16 {
	state := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	for {
		if _, err := unix.Poll(state, millis); err != unix.EINTR {
			return state[0].Revents
		}
	}
}
