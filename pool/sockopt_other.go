//go:build !linux

package pool

import "net"

const tcpUserTimeout, tcpNotSentLowat = 0, 0

const maxKeepAlive = maxSocketTime

// setTCP does nothing, because the socket options that it would set are specific to Linux. On other
// systems the pool relies on TCP keepalive to detect a dead peer.
func setTCP(*net.TCPConn, int, int) error { return nil }
