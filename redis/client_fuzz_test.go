package redis

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// FuzzParseURL checks that ParseURL never panics, that the options it returns are valid, and that
// neither their String nor an error reveals the password.
func FuzzParseURL(f *testing.F) {
	for _, s := range []string{
		"redis://localhost:6379/0?client_name=jobs", "rediss://user:s3cr3t-word@h/1?skip_verify=true", "unix://:s3cr3t-word@/tmp/sock?db=2",
		"valkey://s3cr3t-word@[::1]:7000?dial_timeout=5s&max_retries=-1", "redis://h?read_timeout=-1&db=x#frag", "redis:h", "redis://u:s3cr3t-word%zz@h:99999/99",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		o, err := ParseURL(s)
		if err != nil {
			if i := strings.LastIndexByte(s, '@'); i > 0 {
				if j := strings.LastIndexAny(s[:i], ":/"); i-j > 8 && !strings.Contains(urlErrorText, s[j+1:i]) {
					require.NotContains(t, err.Error(), s[j+1:i])
				}
			}
			return
		}
		require.NoError(t, o.Validate())
		if len(o.Addrs) > 0 {
			require.Empty(t, o.Addr)
			return
		}
		require.NotEmpty(t, o.Addr)
		if len(o.Password) > 8 && !strings.Contains(o.Addr+o.Username+o.Network, o.Password) && !strings.Contains("redis  with credentials password", o.Password) {
			require.NotContains(t, o.String(), o.Password)
		}
		if o.Network == "tcp" {
			_, _, err := net.SplitHostPort(o.Addr)
			require.NoError(t, err)
		}
	})
}

// urlErrorText is the fixed text of ParseURL's errors. A fuzzed password that occurs in this text is not a
// leak.
var urlErrorText = "redis: URL must have // after its scheme and no #fragment; write a # in a password as %23; unknown parameter; known are " + strings.Join(slices.Sorted(maps.Keys(parameters)), ", ")

// FuzzReply checks that reply decoding never panics on a frame that the Scanner accepts, that the
// protocol and Cmd agree on which replies are errors, and that a Cmd keeps no reference to a
// decoded frame.
func FuzzReply(f *testing.F) {
	for _, s := range []string{
		"$5\r\nhello\r\n", "-MOVED 3999 127.0.0.1:6381\r\n", "-ASK 1 :1\r\n", "-ERR MOVED\r\n", "-\r\n", "!9\r\nMOVED a b\r\n", "*2\r\n+a\r\n*0\r\n", "%1\r\n+k\r\n-ERR in\r\n", "_\r\n", "*-1\r\n",
		"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n-ERR x\r\n", "+OK\r\n-ERR no\r\n+QUEUED\r\n-EXECABORT x\r\n", "-LOADING x\r\n:1\r\n:2\r\n-ERR EXEC without MULTI\r\n",
		">3\r\n+message\r\n+c\r\n+x\r\n", "*4\r\n+pmessage\r\n+p\r\n+c\r\n*1\r\n:1\r\n", "*3\r\n+subscribe\r\n$-1\r\n:1\r\n", "|1\r\n+a\r\n+b\r\n-READONLY x\r\n",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		var frames [][]byte
		p := newProtocol("h:1", resp.Limits{})
		for rest := stream; ; {
			n, need, kind, err := p.Next(rest)
			if err != nil || n == 0 {
				require.True(t, err != nil || need > len(rest))
				break
			}
			frame := rest[:n:n]
			rest = rest[n:]
			checkReply(t, p, frame, kind)
			frames = append(frames, frame)
			if len(frames) >= 4 {
				checkTx(t, frames[len(frames)-4:])
			}
		}
	})
}

func checkReply(t *testing.T, p *protocol, frame []byte, kind fdengine.Kind) {
	if kind == fdengine.KindPush {
		_ = dial.Elements(frame)
		return
	}
	shown := append([]byte(nil), frame...)
	c := Get("k")
	err := c.DecodeReply(fdengine.Reply{Frame: shown})
	clear(shown)
	require.Equal(t, kind == fdengine.KindRefusal, err != nil)
	if err != nil {
		var se *ServerError
		require.ErrorAs(t, err, &se)
		v := p.Verdict(frame, false)
		_ = v.Hint
	}
	again := Get("k")
	require.Equal(t, err, again.DecodeReply(fdengine.Reply{Frame: frame}))
	a, aErr := c.Text()
	b, bErr := again.Text()
	require.Equal(t, b, a, "the frame was kept")
	require.Equal(t, bErr, aErr)
	_, _ = c.Int64()
	_, _ = c.Float64()
	_, _ = c.Bool()
	_, _ = c.Bytes()
	_, _ = c.Append(nil)
	_, _ = c.Strings()
	_, _ = c.Slice()
	_, _ = c.Map()
	_, _ = c.Any()
	_ = dial.Elements(frame)
}

// checkTx decodes four frames as the reply to a transaction of two commands. If that succeeds,
// every command must have a reply.
func checkTx(t *testing.T, frames [][]byte) {
	var all []byte
	for _, f := range frames {
		all = append(all, f...)
	}
	tx := NewTx(Get("a"), Get("b"))
	_ = tx.Verdict(all, false)
	if tx.DecodeReply(fdengine.Reply{Frame: all}) == nil {
		for _, c := range tx.Cmds() {
			require.NotErrorIs(t, c.Err(), ErrNoReply)
		}
	}
}

// FuzzHandshake checks that the handshake terminates without a panic, succeeds only after a PONG
// or a refusal, since PING is optional, and does not reveal the password in its errors.
func FuzzHandshake(f *testing.F) {
	for _, s := range []string{
		"%1\r\n+server\r\n+redis\r\n:7\r\n$12\r\nid=7 addr=a:\r\n+PONG\r\n", "-ERR unknown command\r\n:1\r\n+x\r\n+PONG\r\n:1\r\n-ERR unknown\r\n+PONG\r\n", "-NOPROTO x\r\n",
		">1\r\n+a\r\n", "$1000000\r\n", "+OK\r\n+OK\r\n+OK\r\n+PONG\r\n+OK\r\n", "-WRONGPASS x\r\n", "+OK\r\n:1\r\n+a\r\n+PONG\r\n>1\r\n+cut",
	} {
		f.Add([]byte(s), true)
		f.Add([]byte(s), false)
	}
	f.Fuzz(func(t *testing.T, replies []byte, three bool) {
		client, server := memnet.Pipe(memnet.Options{ToClient: len(replies) + 1})
		defer client.Close()
		defer server.Close()
		_, err := server.Write(replies)
		require.NoError(t, err)
		require.NoError(t, server.CloseWrite())
		h := dial.Handshake{Protocol: 2, DB: 0, Types: exportedTypes{}}
		if three {
			h.Protocol = 3
		}
		d := &pool.Dial{Conn: &pool.Conn{Conn: client}, Password: "s3cr3t-word"}
		if err := h.Run(context.Background(), d); err != nil {
			if !strings.Contains(string(replies), d.Password) {
				require.NotContains(t, err.Error(), d.Password)
			}
			require.Empty(t, d.Conn.Unread)
			return
		}
		require.Regexp(t, `PONG|\n[-!]`, string(replies))
		if len(d.Conn.Unread) > 0 {
			require.Contains(t, ">|", string(d.Conn.Unread[:1]))
		}
	})
}
