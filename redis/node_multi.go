package redis

import (
	"bytes"
	"context"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// A connection that refused MULTI in its handshake sends no transactions, because the server would
// run their commands one by one. The right may be granted later, so the connection is probed again.

const multiProbeEvery = 30 * time.Second

// multiProbe is an empty transaction.
type multiProbe struct{ granted bool }

// ProbesAtomic implements attempt.AtomicProbe.
func (*multiProbe) ProbesAtomic() {}

// Name labels the probe in metrics.
func (*multiProbe) Name() string { return "MULTI" }

// Spec implements fdengine.Speccer.
func (*multiProbe) Spec() fdengine.Spec { return fdengine.Spec{Frames: 2, FailFast: true} }

// AppendRequest implements fdengine.Command.
func (*multiProbe) AppendRequest(dst []byte) ([]byte, error) {
	return append(dst, "*1\r\n$5\r\nMULTI\r\n*1\r\n$4\r\nEXEC\r\n"...), nil
}

// Verdict implements fdengine.Verdicter. It closes a connection that may have stayed inside MULTI.
func (*multiProbe) Verdict(reply []byte, _ bool) (v fdengine.Verdict) {
	if refusal, ok := bytes.CutPrefix(reply, []byte("+OK\r\n-")); ok && !bytes.HasPrefix(refusal, []byte("EXECABORT")) {
		v.Conn = fdengine.Cut
	}
	return v
}

// DecodeReply implements fdengine.Command.
func (p *multiProbe) DecodeReply(r fdengine.Reply) error {
	p.granted = bytes.HasPrefix(r.Frame, []byte("+OK\r\n*"))
	return nil
}

// probeMulti probes the shared connection whenever it lacks MULTI, until the node closes.
func (n *node) probeMulti() {
	for ctx := n.leases.Open; ctxtime.Sleep(ctx, multiProbeEvery); {
		if conn := n.pool.lacksMulti.Load(); conn != nil {
			if p := new(multiProbe); n.engine.Do(ctx, p) == nil && p.granted {
				n.pool.lacksMulti.CompareAndSwap(conn, nil)
			}
		}
	}
}

// probeMulti probes a dedicated connection that lacks MULTI, unless the probe would end a WATCH.
// If the connection fails, the next command reports that.
func (c *Conn) probeMulti(ctx context.Context) {
	if !c.lent() || c.closed || c.watches || c.conn.NotAtomic == nil {
		return
	}
	if p := new(multiProbe); c.run(ctx, p, 0) == nil && p.granted {
		c.conn.NotAtomic = nil
	}
}
