package dial

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// StallsAfterBlocking reports whether the server of conn, which may be nil, has this bug: if a command
// blocks, as in WAIT or a write pause, and a partly read command lies behind it, the server ignores the
// rest of its input until more bytes arrive. Valkey 9.0.6 and 9.1.2 have the fix,
// https://github.com/valkey-io/valkey/pull/4531.
func StallsAfterBlocking(conn *pool.Conn) bool {
	if conn == nil {
		return false
	}
	var minor, patch int
	if _, err := fmt.Sscanf(conn.ServerVersion, "valkey 9.%d.%d", &minor, &patch); err != nil {
		return false
	}
	firstFixed := map[int]int{0: 6, 1: 2}
	return patch < firstFixed[minor]
}

// An empty line wakes such a server, which skips it without a reply. A proxy that passes HELLO on may
// answer the line instead, and so shift all later replies. Each connection must therefore prove that
// the line is skipped before it gets wake-ups.
const (
	emptyLine = "\r\n"
	// proofTimeout limits the proof, together with twice the time that the lease took. A proxy that
	// hangs at the line delays that connect by about a second.
	proofTimeout = 500 * time.Millisecond
	// maxProofs is how many connections one lease may lose to failed proofs.
	maxProofs = 2
	// proofPause is how long an address that has failed the proof gets no empty line.
	proofPause = time.Hour
)

var errNotSkipped = errors.New("redis: an empty line got a reply")

// LeaseForEngine gets a connection from lease, and returns it with the bytes that wake its server, or "".
// A connection that fails the proof is replaced at once. The proof is no part of the handshake, so it
// takes nothing from DialTimeout, and connections without an engine are spared it.
func (c *Config) LeaseForEngine(ctx context.Context, lease func(context.Context) (*pool.Conn, error)) (conn *pool.Conn, wakeUp string, err error) {
	for failed := 0; ; failed++ {
		began := time.Now()
		conn, err = lease(ctx)
		if err != nil || !StallsAfterBlocking(conn) || failed == maxProofs || c.Proofs.paused(conn.Addr()) {
			return conn, "", err
		}
		err = proveSkipped(ctx, conn, proofTimeout+2*time.Since(began))
		canceled := errors.Is(ctx.Err(), context.Canceled)
		paused := !canceled && c.Proofs.record(conn, err)
		if paused {
			c.Pool.Logger.Log(slog.LevelWarn, "cannot work around the stalls of this Valkey; upgrade to 9.1.2 or later",
				"server", conn.Addr(), "reason", err)
		}
		if err == nil {
			return conn, emptyLine, nil
		}
		conn.Owner().Remove(conn, nil)
	}
}

// proveSkipped sends an empty line and a HELLO, which no ACL can deny, and expects only the reply to
// the HELLO. It leaves all pushes in conn.Unread. After an error conn is unusable.
func proveSkipped(ctx context.Context, conn *pool.Conn, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.Abort() }) // not every connection has deadlines
	err := panics.Isolate("handshake", func() error {
		var pushes []byte
		w := NewConn(conn, "")
		w.Unread = conn.Unread
		w.Pushed = func(frame []byte) { pushes = append(pushes, frame...) }
		hello := Request{Encoded: []byte(emptyLine + "*1\r\n$5\r\nHELLO\r\n")}
		if _, err := w.RoundTrip(&hello, fdengine.ExchangeOptions{}); err != nil {
			return err
		}
		rest, err := w.Pushes()
		if err != nil || HelloField(hello.Reply, "server") == "" {
			return errNotSkipped
		}
		conn.Unread = append(pushes, rest...)
		return nil
	})
	aborted := !stop()
	if aborted {
		return fmt.Errorf("redis: no reply to the command behind an empty line: %w", ctx.Err())
	}
	return err
}

// ProofLog holds the addresses whose latest proof has failed. The zero value is ready, and is safe
// for concurrent use.
type ProofLog struct {
	mu struct {
		sync.Mutex
		failures map[string]proofFailure
	}
}

type proofFailure struct {
	at    time.Time
	final bool // the address gets no empty line for proofPause
}

func (f proofFailure) recent() bool { return time.Since(f.at) < proofPause }

func (l *ProofLog) paused(addr string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.mu.failures[addr]
	return f.final && f.recent()
}

// record stores the result of a proof on conn, and reports whether that begins a pause. A wrong reply
// does, and so does a second failure in a row. Connections that were open together count as one, since a
// single cut may have broken them all.
func (l *ProofLog) record(conn *pool.Conn, err error) (paused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.mu.failures[conn.Addr()]
	switch {
	case last.final && last.recent():
		return false
	case err == nil:
		delete(l.mu.failures, conn.Addr())
		return false
	case l.mu.failures == nil:
		l.mu.failures = map[string]proofFailure{}
	}
	second := last.recent() && !conn.Created().Before(last.at)
	paused = second || errors.Is(err, errNotSkipped)
	if paused || !last.recent() {
		l.mu.failures[conn.Addr()] = proofFailure{time.Now(), paused}
	}
	return paused
}
