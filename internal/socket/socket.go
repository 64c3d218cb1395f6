// Package socket supports optimizations that are safe only on the standard library's connections,
// whose behavior is known. A user's wrapper might retain or modify the bytes passed to Write, or
// close itself when a deadline passes.
package socket

import (
	"crypto/tls"
	"net"
)

// Simulated can be embedded in a connection type to make Standard accept that type. It lets the
// module's tests exercise these optimizations on an in-memory network.
type Simulated struct{}

func (Simulated) simulated() {}

// Standard reports whether c is a TCP or Unix connection of package net, with or without the TLS of
// package crypto/tls.
func Standard(c net.Conn) bool {
	switch v := c.(type) {
	case *net.TCPConn, *net.UnixConn, interface{ simulated() }:
		return true
	case *tls.Conn:
		return Standard(v.NetConn())
	}
	return false
}

// Interruptible reports whether c is safe to leave unread and to read with a short deadline: it is
// Standard, and its socket can be inspected and is not in blocking mode.
func Interruptible(c net.Conn) bool {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return Standard(c) && nonblocking(c)
}
