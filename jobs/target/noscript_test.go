package target_test

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testserver"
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
	submitted(t, to, `{"id":"a","payload":1}`+"\n")
	s.Text("SCRIPT", "FLUSH")
	submitted(t, to, `{"id":"b","payload":2}`+"\n")
	require.Equal(t, map[string]int{"1": 1, "2": 1}, listJobs(t, s, "l"))
}
