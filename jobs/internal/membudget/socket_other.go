//go:build !linux

package membudget

import "net"

// acknowledged returns 0, for unknown.
func acknowledged(net.Conn) int64 { return 0 }
