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
