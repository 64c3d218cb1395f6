package fdengine_test

import (
	"context"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// trap crashes on the first visit to one site, and counts the log lines that report a crash.
type trap struct {
	site   string
	crash  func()
	sprung atomic.Bool
	logged atomic.Int32
}

func (p *trap) visit(site string) {
	if site == p.site && !p.sprung.Swap(true) {
		p.crash()
	}
}

func (p *trap) Write(line []byte) (int, error) {
	p.logged.Add(int32(strings.Count(string(line), "user code failed")))
	return len(line), nil
}

type trappedConn struct {
	net.Conn
	trap *trap
}

func (c trappedConn) Read(b []byte) (int, error)  { c.trap.visit("Read"); return c.Conn.Read(b) }
func (c trappedConn) Write(b []byte) (int, error) { c.trap.visit("Write"); return c.Conn.Write(b) }

func (c trappedConn) SetWriteDeadline(t time.Time) error {
	c.trap.visit("SetWriteDeadline")
	return c.Conn.SetWriteDeadline(t)
}

type trappedCmd struct {
	fdengine.Command
	trap *trap
}

func (c trappedCmd) Spec() fdengine.Spec              { c.trap.visit("Spec"); return fdengine.Spec{} }
func (c trappedCmd) DecodeReply(fdengine.Reply) error { c.trap.visit("DecodeReply"); return nil }

func (c trappedCmd) AppendRequest(dst []byte) ([]byte, error) {
	c.trap.visit("AppendRequest")
	return c.Command.AppendRequest(dst)
}

func TestEachPanicIsCountedAndLoggedOnce(t *testing.T) {
	var traps []*trap
	for _, site := range []string{"Lease", "Protocol", "Ping", "Read", "Write", "SetWriteDeadline", "DecodeReply"} {
		traps = append(traps, &trap{site: site, crash: runtime.Goexit}, &trap{site: site, crash: func() { panic("bug") }})
	}
	for _, site := range []string{"Gate", "Spec", "AppendRequest"} {
		traps = append(traps, &trap{site: site, crash: func() { panic("bug") }})
	}
	for _, p := range traps {
		o := setup{
			OnDial: func(int, *memnet.Conn, *memnet.Conn) error { p.visit("Lease"); return nil },
			Wrap:   func(c net.Conn) net.Conn { return trappedConn{c, p} },
			Engine: fdengine.Options{
				Gate:     func(context.Context, fdengine.Command) error { p.visit("Gate"); return nil },
				Protocol: func() fdengine.Protocol { p.visit("Protocol"); return scripted.NewProtocol() },
				Ping:     func() fdengine.Command { p.visit("Ping"); return scripted.Ping() },
				Logger:   pool.NewLogger(slog.New(slog.NewTextHandler(p, nil))),
			},
		}
		t.Run(p.site, func(t *testing.T) {
			bubble(t, o, func(t *testing.T, r *rig) {
				_ = r.Do(bg, trappedCmd{scripted.Echo("c"), p})
				pass(time.Second)
				_ = r.Ping(bg)
				require.EqualValues(t, 1, r.Stats().Panics)
				require.EqualValues(t, 1, p.logged.Load())
			})
		})
	}
}

func TestReturnedPanicErrorIsNotCounted(t *testing.T) {
	gate := func(context.Context, fdengine.Command) error { return &panics.Error{Boundary: "elsewhere"} }
	bubble(t, setup{Engine: fdengine.Options{Gate: gate}}, func(t *testing.T, r *rig) {
		require.Error(t, r.Ping(bg))
		require.Zero(t, r.Stats().Panics)
	})
}
