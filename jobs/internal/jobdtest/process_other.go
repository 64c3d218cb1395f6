//go:build !linux

package jobdtest

import (
	"errors"
	"net"
	"os/exec"
)

// Supported returns an error on systems where the rig cannot run.
func Supported() error {
	return errors.New("the jobd test rig needs Linux: it uses /proc and several loopback addresses")
}

func killWithParent(*exec.Cmd) {}

// Pause is unsupported.
func (p *Process) Pause() error { return Supported() }

// Resume is unsupported.
func (p *Process) Resume() error { return Supported() }

func remoteSocket(net.Conn) string { return "" }

func (p *Process) owns(string) bool { return false }
