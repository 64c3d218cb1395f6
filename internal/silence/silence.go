// Package silence holds the rules by which every reader of a connection distinguishes a silent
// server from a slow link or a pause of this process. It does not read from connections or close
// them.
package silence

import (
	"time"

	"github.com/fdengine/fullduplex/panics"
)

const (
	// Progress is how many bytes of an unfinished reply must arrive to restart the read timeout. A
	// server that sends fewer within one timeout counts as unresponsive.
	Progress = 16 << 10

	// IdleGap is how long a connection may go without a write before the next write must first
	// check the socket. The process may have been paused in that time, so the connection's reader
	// may not have noticed yet that the server closed it.
	IdleGap = 10 * time.Millisecond

	// BusyGap is how long a connection with outstanding replies may go without a write before the
	// next write must first check whether the server has closed the socket. It is longer than
	// IdleGap because unread data in the socket is normal then, and delaying a write until the
	// reader has consumed that data would cost throughput on a slow link.
	BusyGap = 250 * time.Millisecond

	// MaxGrace is the most extra time that a read gets after its timeout has expired, in case this
	// process was paused and the server was not at fault.
	MaxGrace = 250 * time.Millisecond
)

// Socket is the part of pool.Conn that this package uses.
type Socket interface{ Quiet() bool }

// Readable reports whether s has data to read or was closed by the peer. It returns false if s
// cannot be inspected or panics.
func Readable(s Socket) (readable bool) {
	_ = panics.Catch("conn.SyscallConn", func() error { readable = !s.Quiet(); return nil })
	return readable
}

// Grace returns a one-time extension of an expired read timeout on s. One is needed because an
// expired deadline fails a Read even if data is waiting, as happens after a pause of this process.
// late is how long after its deadline the timeout was noticed. If s has no data or cannot be
// inspected, late is taken as the length of a pause and returned, up to MaxGrace.
func Grace(s Socket, late time.Duration) time.Duration {
	if Readable(s) {
		return MaxGrace
	}
	return min(max(late, 0), MaxGrace)
}
