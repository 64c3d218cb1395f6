//go:build unix

package main

import (
	"regexp"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// descriptorPath matches what a shell puts in the place of <(command).
var descriptorPath = regexp.MustCompile(`/(?:dev|proc/self)/fd/(\d+)`)

// argumentPipe is an inherited descriptor that one of the tool's arguments names. Unlike standard
// input, it is not replayed.
type argumentPipe struct {
	path string
	fd   int32
}

// argumentPipes returns the descriptors that args name, except those that are already empty.
func argumentPipes(args []string) (pipes []argumentPipe) {
	for _, arg := range args {
		for _, match := range descriptorPath.FindAllStringSubmatch(arg, -1) {
			fd, err := strconv.ParseInt(match[1], 10, 32)
			if err == nil && fd > int64(unix.Stderr) {
				pipes = append(pipes, argumentPipe{match[0], int32(fd)})
			}
		}
	}
	return slices.DeleteFunc(pipes, argumentPipe.isEmpty)
}

// isEmpty reports whether the pipe has no data and no writer. Only Linux is known to report that
// without POLLIN.
func (p argumentPipe) isEmpty() bool {
	state := []unix.PollFd{{Fd: p.fd, Events: unix.POLLIN}}
	for {
		_, err := unix.Poll(state, 0)
		if err != unix.EINTR {
			return err == nil && state[0].Revents == unix.POLLHUP
		}
	}
}
