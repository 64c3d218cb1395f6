package pool

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/panics"
)

var (
	// ErrClosed is returned by Lease after the pool is closed, including by calls that were
	// waiting.
	ErrClosed = errors.New("pool closed")
	// ErrFull is returned by Lease if Options.FailWhenFull is set and all Options.Size connections
	// are leased or being dialed.
	ErrFull = errors.New("pool full")
	// ErrDialTimeout is the Err of a DialError whose dial took longer than Options.DialTimeout. It
	// does not match context.DeadlineExceeded, so it cannot be mistaken for the expiry of the
	// caller's context.
	ErrDialTimeout = errors.New("dial timeout")
	// ErrForeign should be returned or wrapped by a handshake if the server's first reply is not in
	// the expected protocol. The engine then treats the address as unreachable.
	ErrForeign = errors.New("another kind of server answers there, see Addr in Options")
)

// Phase is the part of a dial that failed.
type Phase string

const (
	PhaseFind        Phase = "find"        // Options.Find
	PhaseConnect     Phase = "connect"     // DialFunc, socket options
	PhaseTLS         Phase = "tls"         // TLS handshake
	PhaseCredentials Phase = "credentials" // Options.Credentials
	PhaseHandshake   Phase = "handshake"   // Options.Handshake
	PhaseOnConnect   Phase = "onconnect"   // Options.OnConnect
)

// DialError reports a failure to establish a connection. No application command was sent on it,
// only the setup requests of Options.Handshake and Options.OnConnect, if any.
type DialError struct {
	Addr  string // the address that was dialed; empty if Options.Find failed
	Phase Phase
	Err   error // ErrDialTimeout, a *panics.Error, or the error of the failed phase
}

func (e *DialError) Error() string {
	switch e.Phase {
	case PhaseFind:
		return e.Err.Error()
	case PhaseConnect:
		return fmt.Sprintf("cannot reach %s: %v", e.Addr, withoutAddr(e.Err))
	}
	why := strings.TrimPrefix(fmt.Sprint(e.Err), string(e.Phase)+": ")
	// Omit the redundant address, but only in these phases: other hooks may contact other hosts.
	if e.Phase == PhaseTLS || e.Phase == PhaseHandshake {
		var op *net.OpError
		if safeCheck(func() bool { return errors.As(e.Err, &op) && op.Addr != nil }) {
			why = strings.Replace(why, fmt.Sprint(op), fmt.Sprint(withoutAddr(op)), 1)
		}
		if e.suggestsTLSMismatch() {
			why += dialctx.Mismatch
		}
	}
	return fmt.Sprintf("dial %s: %s: %s", e.Addr, e.Phase, why)
}

// suggestServerName adds the remedy to the error of a TLS handshake with one of several nodes, if its
// certificate is for another name.
func suggestServerName(err error) error {
	e, ok := err.(*tls.CertificateVerificationError)
	if !ok || !safeCheck(func() bool { return is[x509.HostnameError](e.Err) }) {
		return err
	}
	advised := *e
	advised.Err = fmt.Errorf("%w (if the nodes share the certificate of an endpoint, set TLS.ServerName to its name)", e.Err)
	return &advised
}

// suggestsTLSMismatch reports whether a handshake failed as it does when only one side uses TLS.
func (e *DialError) suggestsTLSMismatch() bool {
	return isPeerClosed(e.Err) || e.Phase == PhaseTLS && safeCheck(func() bool {
		return errors.Is(e.Err, ErrDialTimeout) || is[tls.RecordHeaderError](e.Err)
	})
}

// withoutAddr strips the operation and the addresses from a network error.
func withoutAddr(err error) error {
	if op, ok := err.(*net.OpError); ok {
		err = op.Err
	}
	if sys, ok := err.(*os.SyscallError); ok {
		err = sys.Err
	}
	return err
}

func (e *DialError) Unwrap() error { return e.Err }

type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

// Permanent marks err as an error that dialing again will not fix, such as a wrong password or a
// missing permission, so that [IsPermanent] reports true for it. Use it in the Credentials,
// Handshake, OnConnect and DialFunc hooks. Permanent(nil) returns nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err}
}

// IsPermanent reports whether err was marked by Permanent, or is a failed verification of the
// server's certificate.
func IsPermanent(err error) bool {
	return safeCheck(func() bool {
		return is[*permanentError](err) || is[*tls.CertificateVerificationError](err)
	})
}

// isPeerClosed reports whether err shows that the peer closed or reset the connection.
func isPeerClosed(err error) bool {
	// io.ErrUnexpectedEOF does not count, because it may come from a parser. Nor does an error that
	// user code panicked with.
	return isReset(err) || safeCheck(func() bool { return !is[*panics.Error](err) && errors.Is(err, io.EOF) })
}

// isReset reports whether err results from a TCP reset. A middlebox can send a reset while the
// server's side of the connection is still open.
func isReset(err error) bool {
	const windowsReset = syscall.Errno(10054) // WSAECONNRESET; not equal to syscall.ECONNRESET
	return safeCheck(func() bool {
		return !is[*panics.Error](err) &&
			(errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, windowsReset))
	})
}

// isContextError reports whether err is a context cancellation or expiry. Such an error means that
// the caller stopped waiting, and is no evidence of a server failure.
func isContextError(err error) bool {
	return safeCheck(func() bool { return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) })
}

func is[E error](err error) bool {
	var e E
	return errors.As(err, &e)
}

// safeCheck returns the result of check, or false if check panics. Use it to inspect errors from
// user code, whose methods may panic, for example on a nil pointer.
func safeCheck(check func() bool) (ok bool) {
	_ = panics.Catch("error", func() error { ok = check(); return nil })
	return ok
}
