//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package pool

import "net"

// peekSocket always returns ok == false, because sockets cannot be peeked on this platform.
func peekSocket(net.Conn) (n int, ok bool, err error) { return 0, false, nil }
