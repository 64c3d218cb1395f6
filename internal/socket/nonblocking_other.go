//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package socket

import "net"

// nonblocking returns false on the systems where package pool cannot inspect a socket.
func nonblocking(net.Conn) bool { return false }
