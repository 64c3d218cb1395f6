//go:build !linux

package jobdtest

import (
	"errors"
	"net"
)

// Supported returns an error on systems where the relays cannot run.
func Supported() error {
	return errors.New("the jobd test rig needs Linux: it uses /proc and several loopback addresses")
}

func remoteSocket(net.Conn) string { return "" }

func (p Process) owns(string) bool { return false }
