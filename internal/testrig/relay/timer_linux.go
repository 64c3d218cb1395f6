package relay

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// timer is a timerfd, because an idle Go process on Linux rounds time.Sleep up to a millisecond.
type timer struct {
	fd    int
	file  *os.File
	ticks [8]byte
}

func newTimer() (*timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return &timer{fd: fd, file: os.NewFile(uintptr(fd), "timerfd")}, nil
}

// sleep blocks for d, which must be positive. It may return early.
func (t *timer) sleep(d time.Duration) {
	if unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) == nil {
		_, _ = t.file.Read(t.ticks[:])
	}
}

func (t *timer) close() { _ = t.file.Close() }
