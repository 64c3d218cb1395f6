//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package pool

// peekSocket always returns ok == false, because sockets cannot be peeked on this platform.
func (*Conn) peekSocket() (n int, ok bool, err error) { return 0, false, nil }
