package jobdtest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// Supported returns an error on systems where the relays cannot run.
func Supported() error {
	l, err := net.Listen("tcp", relayHost+":0")
	if err != nil {
		return err
	}
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return err
	}
	defer conn.Close()
	accepted, err := l.Accept()
	if err != nil {
		return err
	}
	defer accepted.Close()
	if remoteSocket(accepted) == "" {
		return errors.New("the jobd test rig needs a kernel with sock_diag for TCP")
	}
	return nil
}

// diagRequest is a netlink message with a struct inet_diag_req_v2; see sock_diag(7).
type diagRequest struct {
	Header                 unix.NlMsghdr
	Family, Protocol, _, _ uint8
	States                 uint32
	SrcPort, DstPort       [2]byte
	Src, Dst               [16]byte
	_                      uint32
	Cookie                 uint64
}

// diagReply is a netlink message with a struct inet_diag_msg.
type diagReply struct {
	Header unix.NlMsghdr
	_      [68]byte
	Inode  uint32
}

// remoteSocket returns the name in /proc of the other end of a loopback connection, or "" if that
// end is gone. Scanning /proc/net/tcp would be too slow with thousands of sockets in TIME_WAIT.
func remoteSocket(conn net.Conn) string {
	src, dst := conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr)
	q := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: math.MaxUint32, Cookie: math.MaxUint64}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	binary.BigEndian.PutUint16(q.SrcPort[:], uint16(src.Port))
	binary.BigEndian.PutUint16(q.DstPort[:], uint16(dst.Port))
	copy(q.Src[:], src.IP.To4())
	copy(q.Dst[:], dst.IP.To4())

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return ""
	}
	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()
	var reply diagReply // a netlink error reply echoes the request, so it too is long enough to fill this struct
	if binary.Write(kernel, binary.NativeEndian, q) != nil || binary.Read(kernel, binary.NativeEndian, &reply) != nil ||
		reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY || reply.Inode == 0 {
		return ""
	}
	return fmt.Sprintf("socket:[%d]", reply.Inode)
}

// owns reports whether the process has the socket open.
func (p Process) owns(socket string) bool {
	dir, err := os.Open(fmt.Sprintf("/proc/%d/fd", p.Pid()))
	if err != nil {
		return false
	}
	defer dir.Close()
	fds, _ := dir.Readdirnames(-1) // the process may exit meanwhile
	target := make([]byte, 64)
	return slices.ContainsFunc(fds, func(fd string) bool {
		n, err := unix.Readlinkat(int(dir.Fd()), fd, target)
		return err == nil && string(target[:n]) == socket
	})
}
