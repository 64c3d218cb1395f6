package fdengine_test

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

func TestPushIsNeverMatchedToCommand(t *testing.T) {
	push := scripted.PushFrame("message", "ch", "hello")
	for name, drip := range map[string]time.Duration{"whole": 0, "byte by byte": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			var got []string
			s := script{
				"before": always(scripted.Action{PushBefore: push}), "after": always(scripted.Action{PushAfter: push}),
				"both": always(scripted.Action{PushBefore: push, PushAfter: push}),
			}
			o := fdengine.Options{OnPush: func(f []byte) { got = append(got, string(f)) }}
			bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				r.conn(0).In().Drip(drip)
				oc := &outcomes{}
				var cs []*scripted.Cmd
				for _, tok := range []string{"x", "before", "after", "both", "y"} {
					cs = append(cs, scripted.Echo(tok))
				}
				submitAll(t, r, oc, cs...)
				pass(2 * time.Second)
				r.server.Conn(0).Push(push)
				pass(2 * time.Second)
				ok(t, oc, cs...)
				require.Len(t, got, 5)
				for _, f := range got {
					require.Equal(t, string(push), f)
				}
				require.Equal(t, 1, r.server.Conns())
			})
		})
	}
}

// Without OnPush, push frames are discarded rather than mistaken for replies.
func TestPushWithoutHandlerIsDropped(t *testing.T) {
	push := scripted.PushFrame("message", "ch", "hello")
	s := script{"a": always(scripted.Action{PushBefore: push, PushAfter: push})}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		a := scripted.Echo("a")
		b := scripted.Echo("b")
		r.together(func() { submitAll(t, r, o, a, b) })
		pass(time.Second)
		r.server.Conn(0).Push(push)
		pass(time.Second)
		ok(t, o, a, b)
		require.NoError(t, r.Do(bg, scripted.Echo("c")))
		require.Equal(t, 1, r.server.Conns())
	})
}

// MaxReply also limits push frames, to bound the read buffer. An oversized push cuts the
// connection, but is not a reply, so no command fails with it as Answered.
func TestOversizedPushCutsConnection(t *testing.T) {
	for name, push := range map[string]string{
		"whole":     string(scripted.PushFrame("message", strings.Repeat("x", 5000))),
		"announced": ">2\r\n$7\r\nmessage\r\n$100000\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			s := script{"a": first(1, scripted.Action{PushBefore: []byte(push), NoReply: true})}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{MaxReply: 4096}}, func(t *testing.T, r *rig) {
				o := &outcomes{}
				a := scripted.Echo("a")
				b := scripted.Echo("b")
				a.Traits.Class = carry.Replay
				r.together(func() { submitAll(t, r, o, a, b) })
				pass(time.Second)
				ok(t, o, a)
				failed(t, o, b, carry.MaybeExecuted)
				var framing *fdengine.FramingError
				require.ErrorAs(t, settledOf(t, o, b), &framing)
				require.ErrorContains(t, framing, "frame of at least")
				require.Equal(t, 2, r.server.Conns())
			})
		})
	}
}

// unreadLeaser is a Leaser that sets Conn.Unread, as if the handshake had read past its own reply.
type unreadLeaser struct {
	*scripted.Leaser
	unread []byte
}

func (e *unreadLeaser) Lease(ctx context.Context) (*pool.Conn, error) {
	c, err := e.Leaser.Lease(ctx)
	if err == nil {
		c.Unread = e.unread
	}
	return c, err
}

func TestUnreadBytesMayExceedReadBuffer(t *testing.T) {
	push := scripted.PushFrame("m", string(bytes.Repeat([]byte("x"), 1000)))
	l, got := &unreadLeaser{}, 0
	o := fdengine.Options{Leaser: l, OnPush: func(f []byte) {
		if bytes.Equal(f, push) {
			got++
		}
	}}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		l.Leaser, l.unread = r.leaser, bytes.Repeat(push, 200)
		c := scripted.Echo("a")
		require.NoError(t, r.Do(bg, c))
		require.Equal(t, "a", c.Reply)
		require.Equal(t, 200, got)
	})
}

// The next holder of a connection would take the rest of a partly read frame for its own reply.
func TestIdleReleaseClosesAConnectionInMidFrame(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{IdleRelease: time.Minute, PingEvery: -1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		r.server.Conn(0).Push([]byte(">2\r\n$7\r\nmessage\r\n"))
		pass(2 * time.Minute)

		require.Zero(t, r.leaser.Counts().Puts)
		require.Equal(t, 1, r.leaser.Counts().Removes)
	})
}
