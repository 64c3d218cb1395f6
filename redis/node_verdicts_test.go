package redis

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// The Redis protocol adapter completes package failure's classification of an error reply: it fills
// in a redirect's missing host, attaches the server's error, and handles REDIRECT.
func TestProtocolCompletesTheVerdict(t *testing.T) {
	moved := func(addr string) fdengine.Verdict {
		return fdengine.Verdict{Then: fdengine.Reroute, Ran: fdengine.RanNo, Hint: fdengine.Hint{Addr: addr}}
	}
	for reply, want := range map[string]fdengine.Verdict{
		"+OK":                     {},
		"-TRYAGAIN later":         {Then: fdengine.RetryHere, Ran: fdengine.RanNo},
		"-MOVED 3999 :6381":       moved("db.test:6381"),
		"-REDIRECT 10.0.0.9:6379": moved("10.0.0.9:6379"),
		"-NOAUTH log in":          {Ran: fdengine.RanNo, Conn: fdengine.Retire, Err: &ServerError{Code: "NOAUTH", Message: "log in"}},
		"-ERR Protocol error":     {Ran: fdengine.RanNo, Conn: fdengine.Cut, Err: &ServerError{Code: "ERR", Message: "Protocol error"}},
	} {
		for _, maybe := range []bool{false, true} {
			require.Equal(t, want, NewProtocol("db.test:6379").Verdict([]byte(reply+"\r\n"), maybe), reply)
		}
	}
	require.Equal(t, moved(":6381"), NewProtocol("/tmp/socket").Verdict([]byte("-MOVED 1 :6381\r\n"), false), "host unknown")
}

func TestFrameKindFollowsTheRESPType(t *testing.T) {
	p := NewProtocol("h:1")
	buf := []byte("+OK\r\n-ERR x\r\n>2\r\n+a\r\n+b\r\n|1\r\n+a\r\n+b\r\n-LOADING\r\n*1\r\n-ERR in\r\n!3\r\nERR\r\n")
	var kinds []fdengine.Kind
	for len(buf) > 0 {
		n, _, kind, err := p.Next(buf)
		require.NoError(t, err)
		kinds = append(kinds, kind)
		buf = buf[n:]
	}
	require.Equal(t, []fdengine.Kind{
		fdengine.KindReply, fdengine.KindRefusal, fdengine.KindPush, fdengine.KindRefusal, fdengine.KindReply, fdengine.KindRefusal,
	}, kinds)
}

func TestMaxClientsErrorIsFatalOnlyAsFirstFrame(t *testing.T) {
	line := []byte("-ERR max number of clients reached\r\n")
	_, _, _, err := NewProtocol("h:1").Next(line)
	require.ErrorIs(t, err, errMaxClients)
	p := NewProtocol("h:1")
	_, _, _, err = p.Next([]byte("+OK\r\n"))
	require.NoError(t, err)
	n, _, kind, err := p.Next(line)
	require.NoError(t, err)
	require.Equal(t, len(line), n)
	require.Equal(t, fdengine.KindRefusal, kind)
}

func TestNonRESPInputIsAProtocolError(t *testing.T) {
	p := NewProtocol("h:1")
	_, need, _, err := p.Next([]byte("$10\r\nabc"))
	require.NoError(t, err)
	require.Equal(t, 17, need)
	_, _, _, err = NewProtocol("h:1").Next([]byte("HTTP/1.1 400 Bad Request\r\n"))
	require.Error(t, err)
}
