//go:build !unix

package scripted

import "net"

func blocking(c *net.TCPConn) (*net.TCPConn, error) { return c, nil }
