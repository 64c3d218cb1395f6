package target_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/jobs/target"
)

// prefixNoScript relays a connection to addr and turns NOSCRIPT into ERR NOSCRIPT.
func prefixNoScript(client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	go func() { _, _ = io.Copy(server, client); _ = server.Close() }()
	for replies := bufio.NewReader(server); err == nil; {
		var line string
		line, err = replies.ReadString('\n')
		_, _ = io.WriteString(client, strings.Replace(line, "-NOSCRIPT", "-ERR NOSCRIPT", 1))
	}
}

func TestTheScriptIsSentAgainAfterERRNOSCRIPT(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go prefixNoScript(client, s.Addr())
		}
	}()
	to := open(t, "redis://"+l.Addr().String()+"?list=l", target.Options{})
	const jobs = 2000
	r, err := submit.New(submit.Options{Format: submit.FormatNDJSON, Window: 16})
	require.NoError(t, err)
	_, err = r.Run(t.Context(), &lineReader{line: func(i int) string {
		if i == jobs {
			return ""
		}
		if i%100 == 0 {
			s.Text("SCRIPT", "FLUSH")
		}
		return fmt.Sprintf("{\"id\":\"%d\",\"payload\":%q}\n", i, strings.Repeat("x", 1000))
	}}, to)
	require.NoError(t, err)
	require.Equal(t, jobs, s.Int("LLEN", "l"))
}
