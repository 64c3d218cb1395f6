package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

// lineFrames frames lines. One that starts with '>' is a push, and with '!' a fatal refusal.
type lineFrames struct{}

func (lineFrames) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	switch buf[0] {
	case '>':
		kind = fdengine.KindPush
	case '!':
		kind = fdengine.KindRefusal
	case '?':
		return 0, 0, kind, io.ErrUnexpectedEOF
	}
	n = bytes.IndexByte(buf, '\n') + 1
	if n == 0 {
		need = len(buf) + 1
	}
	return n, need, kind, nil
}

func (lineFrames) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{Conn: fdengine.Cut} }

type lineCmd struct {
	request string
	spec    fdengine.Spec
	reply   string
}

func (c *lineCmd) Spec() fdengine.Spec                      { return c.spec }
func (c *lineCmd) AppendRequest(dst []byte) ([]byte, error) { return append(dst, c.request...), nil }
func (c *lineCmd) DecodeReply(r fdengine.Reply) error {
	c.reply = string(r.Frame)
	if c.reply == "panic\n" {
		panic("decoder")
	}
	return nil
}

type preambleCmd struct {
	lineCmd
	n int
}

func (c *preambleCmd) Preamble([]byte) int { return c.n }

func TestExchange(t *testing.T) {
	const answered, maybe, notSent = fdengine.Answered, fdengine.MaybeExecuted, fdengine.NotSent
	for name, tc := range map[string]struct {
		cmd                   lineCmd
		unread, says          string
		fate                  fdengine.Fate
		err                   string
		reply, pushes, remain string
		broken                bool
	}{
		"plain":           {cmd: lineCmd{request: "a\n"}, says: "A\n", fate: answered, reply: "A\n"},
		"greeting":        {unread: "he", says: "llo\n", fate: answered, reply: "hello\n"},
		"pushes":          {cmd: lineCmd{request: "a\n", spec: fdengine.Spec{Frames: 3, Skip: 1}}, unread: ">0\n", says: "A\n>1\nB\n>2\nC\n>3", fate: answered, reply: "B\nC\n", pushes: ">0\n>1\n>2\n", remain: ">3"},
		"earlier surplus": {cmd: lineCmd{request: "a\n"}, unread: "X", says: "\nA\n", fate: notSent, err: "unsolicited", broken: true},
		"fatal refusal":   {cmd: lineCmd{request: "a\n", spec: fdengine.Spec{Frames: 2}}, says: "A\n!\n", fate: answered, reply: "A\n!\n", broken: true},
		"garbage":         {cmd: lineCmd{request: "a\n"}, says: "?", fate: maybe, err: "protocol error", broken: true},
		"large reply":     {cmd: lineCmd{request: "a\n"}, says: "0123456789", fate: answered, err: "too large", broken: true},
		"large push":      {cmd: lineCmd{request: "a\n"}, says: ">123456789", fate: maybe, err: "too large", broken: true},
		"silence":         {cmd: lineCmd{request: "a\n"}, says: "A", fate: maybe, err: os.ErrDeadlineExceeded.Error(), broken: true},
		"Spec.Timeout":    {cmd: lineCmd{request: "a\n", spec: fdengine.Spec{Timeout: time.Second}}, fate: maybe, err: "command timed out", broken: true},
		"bad Spec":        {cmd: lineCmd{request: "a\n", spec: fdengine.Spec{Skip: 1}}, fate: notSent, err: "Spec.Skip"},
		"panic":           {cmd: lineCmd{request: "a\n"}, says: "panic\n", fate: answered, err: "decoder", reply: "panic\n", broken: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := memnet.Pipe(memnet.Options{})
				defer server.Close()
				defer client.Close()
				conn := pool.NewConn(client, client, time.Now())
				conn.Unread = []byte(tc.unread)
				_, err := io.WriteString(server, tc.says)
				require.NoError(t, err)
				var pushes string
				fate, err := fdengine.Exchange(t.Context(), conn, &tc.cmd, fdengine.ExchangeOptions{
					Protocol: lineFrames{}, MaxFrame: 8, ReadTimeout: time.Minute, WriteTimeout: time.Minute,
					OnPush: func(frame []byte) { pushes += string(frame) },
				})
				if tc.err == "" {
					require.NoError(t, err)
					require.Equal(t, tc.remain, string(conn.Unread))
				} else {
					require.ErrorContains(t, err, tc.err)
					require.NotErrorIs(t, err, fdengine.ErrMaybeExecuted)
				}
				require.Equal(t, tc.fate, fate)
				require.Equal(t, tc.reply, tc.cmd.reply)
				require.Equal(t, tc.pushes, pushes)
				require.Equal(t, fate != notSent && tc.cmd.request != "", client.Out().Accepted() > 0)
				require.Equal(t, tc.broken, conn.Broken())

				time.Sleep(time.Hour) // beyond any deadline that was left behind
				conn.Unread = nil
				_, _ = io.WriteString(server, "Z\n")
				fate, err = fdengine.Exchange(t.Context(), conn, &lineCmd{request: "z\n"}, fdengine.ExchangeOptions{Protocol: lineFrames{}})
				require.Equal(t, tc.broken, err != nil, "%v", err)
				require.Equal(t, tc.broken, fate == notSent)
			})
		})
	}
}

func TestExchangePartialWrite(t *testing.T) {
	one, two := lineCmd{request: "aa\nbb\n"}, lineCmd{request: "aa\nbb\n", spec: fdengine.Spec{Frames: 2}}
	for name, tc := range map[string]struct {
		cmd      fdengine.Command
		harmless int
		inexact  bool
	}{
		"one frame":          {&one, 5, false},
		"two frames":         {&two, 0, false},
		"preamble":           {&preambleCmd{two, 3}, 3, false},
		"one-frame preamble": {&preambleCmd{one, 2}, 2, false},
		"all is preamble":    {&preambleCmd{two, 99}, 5, false},
		"inexact Write":      {&one, -1, true},
	} {
		for at := range len(one.request) + 1 {
			client, server := memnet.Pipe(memnet.Options{})
			client.SetExactWrite(!tc.inexact)
			client.Out().CutAt(int64(at), memnet.Cut{})
			fate, err := fdengine.Exchange(t.Context(), pool.NewConn(client, client, time.Now()), tc.cmd, fdengine.ExchangeOptions{Protocol: lineFrames{}})
			require.Error(t, err)
			want := fdengine.MaybeExecuted
			if at <= tc.harmless {
				want = fdengine.NotSent
			}
			require.Equal(t, want, fate, "%s, cut at %d", name, at)
			require.NoError(t, server.Close())
		}
	}
}

func TestExchangeEndsEarly(t *testing.T) {
	refused := errors.New("refused")
	for _, want := range []error{context.Canceled, refused} {
		ctx, cancel := context.WithCancel(t.Context())
		client, server := memnet.Pipe(memnet.Options{})
		_, err := io.WriteString(server, "A\n")
		require.NoError(t, err)
		o := fdengine.ExchangeOptions{Protocol: lineFrames{}, OnFrame: func([]byte) error {
			if want == refused {
				return refused
			}
			cancel()
			return nil
		}}
		conn, cmd := pool.NewConn(client, client, time.Now()), &lineCmd{request: "a\nb\n", spec: fdengine.Spec{Frames: 2}}
		fate, err := fdengine.Exchange(ctx, conn, cmd, o)
		require.Equal(t, want, err)
		require.Equal(t, fdengine.MaybeExecuted, fate)
		cancel()
		fate, err = fdengine.Exchange(ctx, pool.NewConn(client, client, time.Now()), cmd, o)
		require.Equal(t, context.Canceled, err)
		require.Equal(t, fdengine.NotSent, fate)
		require.NoError(t, server.Close())
	}
}
