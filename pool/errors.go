package pool

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/fdengine/fullduplex/panics"
)

var (
	// ErrClosed is returned by Lease once the pool is closed, and by Leases that were waiting then.
	ErrClosed = errors.New("pool closed")
	// ErrFull is returned by Lease under Options.FailWhenFull when all Size connections are out or
	// being dialed.
	ErrFull = errors.New("pool full")
	// ErrDialTimeout is the Err of a DialError whose dial took longer than Options.DialTimeout. It
	// does not match context.DeadlineExceeded, so that it cannot be taken for the end of the
	// caller's ctx.
	ErrDialTimeout = errors.New("dial timeout")
	// ErrForeign is for a Handshake whose first answer is not of its protocol: the address is then
	// as good as one where nobody answers.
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

// DialError says that no connection could be made: nothing of any command was sent on it.
type DialError struct {
	Addr  string // empty when it was not found
	Phase Phase
	Err   error // ErrDialTimeout, a *panics.Error, or what the phase returned
}

func (e *DialError) Error() string {
	switch e.Phase {
	case PhaseFind:
		return e.Err.Error()
	case PhaseConnect:
		return fmt.Sprintf("cannot reach %s: %v", e.Addr, withoutAddr(e.Err))
	}
	why := strings.TrimPrefix(fmt.Sprint(e.Err), string(e.Phase)+": ")
	if e.Phase == PhaseTLS || e.Phase == PhaseHandshake { // the other hooks may talk to other hosts
		var op *net.OpError
		if ask(func() bool { return errors.As(e.Err, &op) && op.Addr != nil }) {
			why = strings.Replace(why, fmt.Sprint(op), fmt.Sprint(withoutAddr(op)), 1)
		}
		if e.suggestsTLSMismatch() {
			why += " (possibly a TLS mismatch)"
		}
	}
	return fmt.Sprintf("dial %s: %s: %s", e.Addr, e.Phase, why)
}

// suggestsTLSMismatch reports whether a handshake failed as it does when only one side uses TLS.
func (e *DialError) suggestsTLSMismatch() bool {
	return peerClosed(e.Err) || e.Phase == PhaseTLS && ask(func() bool {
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

type permanentError struct{ error }

func (e *permanentError) Unwrap() error { return e.error }

// Permanent marks err as one that will not heal by dialing again (a wrong password, a missing
// right), for IsPermanent. For the use of Credentials, Handshake, OnConnect and DialFunc.
// Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err}
}

// IsPermanent reports whether err was marked by Permanent, or is a failed verification of the
// server's certificate.
func IsPermanent(err error) bool {
	return ask(func() bool {
		return is[*permanentError](err) || is[*tls.CertificateVerificationError](err)
	})
}

// peerClosed reports whether err says that the peer ended the connection itself. Cautious: an
// unexpected EOF may be a parser's own word and does not count, nor does what code panicked with.
func peerClosed(err error) bool {
	return reset(err) || ask(func() bool { return !is[*panics.Error](err) && errors.Is(err, io.EOF) })
}

// reset reports whether err results from a TCP reset, which a middlebox may send on its own.
func reset(err error) bool {
	const windowsReset = syscall.Errno(10054) // WSAECONNRESET, which syscall.ECONNRESET is not
	return ask(func() bool {
		return !is[*panics.Error](err) &&
			(errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, windowsReset))
	})
}

// impatient reports whether err says that the holder of a connection did not want to wait: that puts the
// server in no doubt.
func impatient(err error) bool {
	return ask(func() bool { return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) })
}

func is[E error](err error) bool {
	var e E
	return errors.As(err, &e)
}

// ask returns what question returns, which runs methods of errors that are not ours. One that
// panics, as a nil pointer in an error does, says nothing: false.
func ask(question func() bool) (answer bool) {
	_ = panics.Catch("error", func() error { answer = question(); return nil })
	return answer
}
