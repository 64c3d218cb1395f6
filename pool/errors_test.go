package pool_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// The text names the server once, and suggests a TLS mismatch only for the failures that one causes.
func TestDialErrorText(t *testing.T) {
	const mismatch = " (possibly a TLS mismatch)"
	remote := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}
	failedRead := &net.OpError{Op: "read", Net: "tcp", Addr: remote, Err: os.NewSyscallError("read", errBoom)}

	for _, test := range []struct {
		phase pool.Phase
		err   error
		want  string
	}{
		{pool.PhaseTLS, failedRead, "boom"},
		{pool.PhaseHandshake, fmt.Errorf("HELLO: %w", failedRead), "HELLO: boom"},
		{pool.PhaseHandshake, &net.OpError{Op: "remote error", Err: errBoom}, "remote error: boom"},
		{pool.PhaseCredentials, failedRead, "read tcp 127.0.0.1:1: read: boom"},
		{pool.PhaseTLS, io.EOF, "EOF" + mismatch},
		{pool.PhaseTLS, pool.ErrDialTimeout, "dial timeout" + mismatch},
		{pool.PhaseTLS, tls.RecordHeaderError{Msg: "no TLS"}, "no TLS" + mismatch},
		{pool.PhaseHandshake, io.EOF, "EOF" + mismatch},
		{pool.PhaseHandshake, pool.ErrDialTimeout, "dial timeout"},
		{pool.PhaseOnConnect, io.EOF, "EOF"},
	} {
		err := &pool.DialError{Addr: "a:1", Phase: test.phase, Err: test.err}
		require.EqualError(t, err, fmt.Sprintf("dial a:1: %s: %s", test.phase, test.want))
	}
}

// A reset counts as a close by the peer on every system, but not if user code has panicked with it.
func TestRemoveRecognizesAReset(t *testing.T) {
	const windowsReset = syscall.Errno(10054)
	for why, reason := range map[error]pool.Reason{
		syscall.ECONNRESET:                       pool.ReasonPeerClosed,
		windowsReset:                             pool.ReasonPeerClosed,
		&panics.Error{Value: syscall.ECONNRESET}: pool.ReasonFailed,
		&panics.Error{Value: io.EOF}:             pool.ReasonFailed,
	} {
		p := newPool(t, pool.Options{DialFunc: new(peer).dial})
		p.Remove(lease(t, p), why)
		require.Equal(t, map[pool.Reason]uint64{reason: 1}, p.Stats().Removed, "%v", why)
	}
}
