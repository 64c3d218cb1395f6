package jobdtest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// Supported returns an error on systems where the rig cannot run.
func Supported() error { return nil }

func killWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// Pause sends SIGSTOP.
func (p *Process) Pause() error { return p.cmd.Process.Signal(syscall.SIGSTOP) }

// Resume sends SIGCONT.
func (p *Process) Resume() error { return p.cmd.Process.Signal(syscall.SIGCONT) }

// remoteSocket returns the name in /proc of the other end of a loopback connection, or "" if that
// end is closed.
func remoteSocket(conn net.Conn) string {
	from := fmt.Sprintf(":%04X", conn.RemoteAddr().(*net.TCPAddr).Port)
	to := fmt.Sprintf(":%04X", conn.LocalAddr().(*net.TCPAddr).Port)
	table, _ := os.ReadFile("/proc/net/tcp")
	for line := range strings.Lines(string(table)) {
		if !strings.Contains(line, from) {
			continue
		}
		const local, remote, inode = 1, 2, 9
		f := strings.Fields(line)
		if strings.HasSuffix(f[local], from) && strings.HasSuffix(f[remote], to) && f[inode] != "0" {
			return "socket:[" + f[inode] + "]"
		}
	}
	return ""
}

// owns reports whether the process has the socket open.
func (p *Process) owns(socket string) bool {
	fds, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.cmd.Process.Pid))
	for _, fd := range fds {
		if target, err := os.Readlink(fd); err == nil && target == socket {
			return true
		}
	}
	return false
}
