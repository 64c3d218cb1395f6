//go:build unix

package child

import (
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// copies are the further inherited descriptors of a pipe or socket on standard input, as after 3<&0. For each
// program they become copies of its own standard input, or it would compete with this process for the data.
type copies struct {
	fds      []int
	writable bool // they belong to a socket, so what a program writes to them must be forwarded
}

func copiesOf(in *os.File) (c copies) {
	var want unix.Stat_t
	if control(in, func(fd int) error { return unix.Fstat(fd, &want) }) != nil {
		return c
	}
	isSocket := want.Mode&unix.S_IFMT == unix.S_IFSOCK
	if !isSocket && want.Mode&unix.S_IFMT != unix.S_IFIFO {
		return c
	}

	open, _ := os.ReadDir("/dev/fd")
	for _, entry := range open {
		fd, _ := strconv.Atoi(entry.Name())
		flags, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		mode, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		isInherited := fd > unix.Stderr && flags&unix.FD_CLOEXEC == 0
		isRead := isSocket || mode&unix.O_ACCMODE == unix.O_RDONLY

		var stat unix.Stat_t
		if isInherited && isRead && unix.Fstat(fd, &stat) == nil && stat.Dev == want.Dev && stat.Ino == want.Ino {
			c.fds = append(c.fds, fd)
			c.writable = isSocket
		}
	}
	return c
}

// channel creates a program's standard input: a pair of sockets if the copies are writable, and otherwise a pipe.
func (c copies) channel() (e ends, err error) {
	if !c.writable {
		return pipe()
	}

	syscall.ForkLock.RLock() // macOS has no SOCK_CLOEXEC
	defer syscall.ForkLock.RUnlock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return e, err
	}
	unix.CloseOnExec(fds[0])
	unix.CloseOnExec(fds[1])
	err = unix.SetNonblock(fds[0], true) // for deadlines
	return ends{os.NewFile(uintptr(fds[0]), "socket"), os.NewFile(uintptr(fds[1]), "socket")}, err
}
