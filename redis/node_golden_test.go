package redis

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

var update = flag.Bool("update", false, "write testdata/refusals*.golden from what the server says")

// refusalCases lists commands that a real server refuses, each with its setup commands and the
// fdengine.Verdict expected for the error reply.
var refusalCases = []struct {
	name   string
	before []string // setup commands, run on a fresh server
	cmd    string
	v      fdengine.Verdict
}{
	{"wrong type", []string{"SET k v"}, "LPUSH k x", fdengine.Verdict{}},
	{"unknown", nil, "NOSUCH a", fdengine.Verdict{}},
	{"arity", nil, "GET", fdengine.Verdict{}},
	{"no script", nil, "EVALSHA 0000000000000000000000000000000000000000 0", fdengine.Verdict{}},
	{"out of memory", []string{"CONFIG SET maxmemory 1"}, "SET k v", fdengine.Verdict{}},
	{"no replicas", []string{"CONFIG SET min-replicas-to-write 1"}, "SET k v", fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}},
	{"no replicas, script", []string{"CONFIG SET min-replicas-to-write 1"}, "EVAL return(redis.call('set',KEYS[1],1)) 1 k", fdengine.Verdict{Then: fdengine.RetryHere}},
	{"read only", []string{"REPLICAOF primary"}, "SET k v", fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo, Conn: fdengine.Retire}},
	{"read only, script", []string{"REPLICAOF primary"}, "EVAL return(redis.call('set',KEYS[1],1)) 1 k", fdengine.Verdict{Then: fdengine.RetryHere, Conn: fdengine.Retire}},
	{"master down", []string{"REPLICAOF primary", "CONFIG SET replica-serve-stale-data no"}, "GET k", fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo, Conn: fdengine.Retire}},
	{"no login", []string{"CONFIG SET requirepass p", "RESET"}, "GET k", fdengine.Verdict{Ran: fdengine.RanNo, Conn: fdengine.Retire}},
	{"wrong password", []string{"CONFIG SET requirepass p"}, "AUTH x", fdengine.Verdict{}},
	{"no right", []string{"ACL SETUSER u on nopass +@all -get", "AUTH u x"}, "GET k", fdengine.Verdict{}},
	{"exec without multi", nil, "EXEC", fdengine.Verdict{}},
	{"exec abort", []string{"MULTI", "NOSUCH"}, "EXEC", fdengine.Verdict{}},
	{"exec abort, read only", []string{"MULTI", "SET k v", "REPLICAOF primary FROM OUTSIDE"}, "EXEC", fdengine.Verdict{}},
	{"cross slot", nil, "CLUSTER INFO", fdengine.Verdict{}},
	{"busy group", []string{"XGROUP CREATE s g $ MKSTREAM"}, "XGROUP CREATE s g $", fdengine.Verdict{}},
	{"not a database", nil, "SELECT 99", fdengine.Verdict{}},
}

// The golden file holds error replies recorded from a real server. Every run compares them with a
// live server's replies, so that the file cannot go out of date.
func TestRealRefusalsMatchGoldenFileAndVerdicts(t *testing.T) {
	t.Parallel()
	checkRefusals(t)
}

// Valkey has a golden file of its own.
func TestValkeyRefusalsMatchTheirGoldenFile(t *testing.T) {
	if os.Getenv("FULLDUPLEX_REDIS_SERVER") != "" {
		t.Skip("FULLDUPLEX_REDIS_SERVER selects the server")
	}
	t.Setenv("FULLDUPLEX_REDIS_SERVER", testserver.ChooseRedis(t, testserver.Version{Valkey: true, Major: 8}))
	checkRefusals(t)
}

func checkRefusals(t *testing.T) {
	skipOnCluster(t, noReplicaOf)
	version := testserver.RedisVersion()
	path := map[testserver.Version]string{
		{Major: 7}:               "testdata/refusals.golden",
		{Valkey: true, Major: 8}: "testdata/refusals.valkey.golden",
	}[version]
	host, port := silentPrimary(t)
	unchanged := start(t, testserver.RedisOptions{})
	var got bytes.Buffer
	for _, p := range refusalCases {
		if p.name == "no replicas, script" && !since7() { // Redis 6.2 does not refuse the script's write
			continue
		}
		s := unchanged
		if p.before != nil {
			s = start(t, testserver.RedisOptions{})
		}
		nc, err := new(net.Dialer).DialContext(context.Background(), "tcp", s.Addr())
		require.NoError(t, err)
		w := dial.NewConn(nc, "")
		ask := func(line string) []byte {
			req, err := split(line).appendTo(nil), error(nil)
			require.NoError(t, err)
			_, err = nc.Write(req)
			require.NoError(t, err)
			frame, _, err := w.Frame()
			require.NoError(t, err)
			return frame
		}
		for _, line := range p.before {
			line = strings.Replace(line, "primary", host+" "+port, 1)
			if line, outside := strings.CutSuffix(line, " FROM OUTSIDE"); outside {
				s.Text(strings.Fields(line)...)
				continue
			}
			ask(line)
		}
		frame := ask(p.cmd)
		require.NoError(t, nc.Close())
		require.Equal(t, byte(resp.TypeError), frame[0], p.name)
		v := NewProtocol(s.Addr()).Verdict(frame, false)
		v.Err = nil
		require.Equal(t, p.v, v, "%s: %s", p.name, frame)
		got.WriteString(p.name + ": " + string(frame[:len(frame)-2]) + "\n")
	}
	if path == "" { // this server version has no golden file, so only the verdicts are checked
		return
	}
	if *update {
		require.NoError(t, os.WriteFile(path, got.Bytes(), 0o644))
	}
	want, err := os.Open(path)
	require.NoError(t, err)
	defer want.Close()
	for lines := bufio.NewScanner(want); lines.Scan(); {
		line, err := got.ReadString('\n')
		require.NoError(t, err)
		require.Equal(t, lines.Text()+"\n", line)
	}
	require.Zero(t, got.Len())
}
