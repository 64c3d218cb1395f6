//go:build unix

package child

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// blocking is a standard stream whose reads and writes wait, even after another process that shares
// it has made it non-blocking.
type blocking struct{ f *os.File }

func (b blocking) Read(p []byte) (int, error) {
	for {
		n, err := b.f.Read(p)
		if !b.retry(err, unix.POLLIN) {
			return n, err
		}
	}
}

func (b blocking) Write(p []byte) (written int, err error) {
	for {
		n, err := b.f.Write(p[written:])
		written += n
		if !b.retry(err, unix.POLLOUT) {
			return written, err
		}
	}
}

// retry reports whether an operation that returned err should be retried. If err is EAGAIN, it
// first waits until the file is ready for event, such as POLLIN.
func (b blocking) retry(err error, event int16) bool {
	if !errors.Is(err, syscall.EAGAIN) {
		return false
	}
	err = control(b.f, func(fd int) error {
		_, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, -1)
		return err
	})
	return err == nil || errors.Is(err, syscall.EINTR)
}
