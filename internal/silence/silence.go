// Package silence holds the rules by which every reader of a connection tells a silent server from
// a slow link or a pause of this process. It does not read from connections or close them.
package silence

import (
	"time"

	"github.com/fdengine/fullduplex/panics"
)

const (
	// Progress is how many bytes of an unfinished reply restart the read timeout. A server that
	// sends fewer within one timeout counts as silent.
	Progress = 16 << 10

	// IdleGap is the gap between two writes after which the socket is checked before the second. The
	// process may have been paused meanwhile, so that its reader has not yet seen a close.
	IdleGap = 10 * time.Millisecond

	// BusyGap replaces IdleGap while replies are outstanding. Data in the socket is normal then, and
	// waiting for the reader would cost throughput on a slow link.
	BusyGap = 250 * time.Millisecond

	// MaxGrace limits the extension of an expired read timeout.
	MaxGrace = 250 * time.Millisecond
)

// Socket is the part of pool.Conn that this package uses.
type Socket interface{ Quiet() bool }

// Readable reports whether data or a close waits in s. It returns false if s cannot be inspected,
// or panics.
func Readable(s Socket) (readable bool) {
	_ = panics.Catch("conn.SyscallConn", func() error { readable = !s.Quiet(); return nil })
	return readable
}

// Grace returns how much longer to read from s, once, after a read timeout that was noticed late
// after its deadline. An expired deadline fails a Read even if data is waiting, as it is after a
// pause. The lateness reveals a pause on connections that cannot be inspected.
func Grace(s Socket, late time.Duration) time.Duration {
	if Readable(s) {
		return MaxGrace
	}
	return min(max(late, 0), MaxGrace)
}
