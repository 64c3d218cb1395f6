package main

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

// runLine runs a command in this process, and returns its exit code and all its output.
func runLine(args ...string) (code int, output string) {
	var out lockedBuffer
	code = run(args, std{&out, &out})
	return code, out.String()
}

// singleUse is a listener that closes after its first connection.
type singleUse struct{ net.Listener }

func (l singleUse) Accept() (net.Conn, error) {
	defer l.Close()
	return l.Listener.Accept()
}

// New connections to the leader's advertised address reach another cluster, while the nodes keep theirs.
func TestCommandsThroughATunnel(t *testing.T) {
	testserver.SkipIfShort(t)
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 2)
	leader, follower := addrs[0], addrs[1]
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	advertised := relay.Serve(l, leader, relay.Options{})
	t.Cleanup(advertised.Close)
	peers := []string{advertised.Addr(), follower}
	for i, addr := range addrs {
		testnode.Start(t, server.Options{Addr: peers[i], Listen: addr, Peers: peers, Failover: time.Minute})
	}
	testnode.Mark(t, testnode.Connect(t, jobs.Options{Addrs: peers, MaxOutage: time.Minute}), addrs)
	backup := []string{"backup", filepath.Join(t.TempDir(), "backup")}
	expect := func(t *testing.T, to string, code int, text string, args ...string) {
		got, out := runLine(append([]string{"--to=jobd://" + to}, args...)...)
		require.Contains(t, out, text)
		require.Equal(t, code, got, out)
	}
	expect(t, follower, exitDone, "saved 1 jobs", backup...)
	expect(t, follower, exitDone, "mark", "queue", "list")
	expect(t, leader+","+advertised.Addr(), exitDone, "saved 1 jobs", backup...)

	other := testserver.FreeAddrs(t, 1)[0]
	testnode.Start(t, server.Options{Addr: advertised.Addr(), Listen: other})
	testnode.Mark(t, testnode.Connect(t, jobs.Options{Addrs: []string{other}, MaxOutage: time.Minute}), nil)
	expect(t, other, exitDone, "", "job", "submit", "x")
	advertised.SetBackend(other)
	expect(t, leader, exitDone, "saved 1 jobs", backup...)
	expect(t, leader, exitDone, follower, "member", "list")
	t.Run("follower", func(t *testing.T) {
		t.Run("tunnel closes", func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			tunnel := relay.Serve(singleUse{l}, follower, relay.Options{})
			t.Cleanup(tunnel.Close)
			expect(t, tunnel.Addr(), exitFailed, "", "queue", "pause", "closed-tunnel")
			_, queues := runLine("--to=jobd://"+other, "queue", "list")
			require.NotContains(t, queues, "closed-tunnel")
		})
		for _, args := range [][]string{backup, {"member", "list"}, {"queue", "pause", "q"}} {
			t.Run(args[0], func(t *testing.T) {
				t.Parallel()
				expect(t, follower, exitFailed, "leads to another cluster", args...)
			})
		}
	})
	expect(t, leader, exitDone, "removed", "member", "remove", follower)
}

func TestErrorsHideAMisplacedURL(t *testing.T) {
	const url = "jobds://:hunter2 x,hunter2@127.0.0.1:1"
	for _, args := range [][]string{{"queue", "list", url}, {"--failover", url}, {"--peers", url, t.TempDir()}, {"member", "list", "--to", url}} {
		code, out := runLine(args...)
		require.Equal(t, exitFailed, code)
		require.NotContains(t, out, "hunter2")
	}
}
