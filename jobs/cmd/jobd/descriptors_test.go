//go:build unix

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestANodeAtItsLimitOfOpenFiles(t *testing.T) {
	t.Parallel()
	testserver.SkipIfShort(t)
	const limit = 256
	jobd, err := binary()
	require.NoError(t, err)
	limited := filepath.Join(t.TempDir(), "jobd")
	writeExecutable(t, limited, fmt.Sprintf("#!/bin/sh\nulimit -n %d\nexec '%s' \"$@\"\n", limit, jobd))
	cluster := startNodesOf(t, limited, 1, 5*time.Second)
	early := cluster.connect()

	var leaked []net.Conn
	closeLeaked := func() {
		for _, c := range leaked {
			_ = c.Close()
		}
	}
	defer closeLeaked()
	leak := func(request string) net.Conn {
		c, err := net.Dial("tcp", cluster.addrs[0])
		require.NoError(t, err)
		leaked = append(leaked, c)
		_ = c.SetDeadline(time.Now().Add(30 * time.Second))
		_, _ = io.WriteString(c, request)
		return c
	}
	// A full node may close a connection whose request is late, as it can be on a busy machine.
	answers := func(request, want string) bool {
		line, err := bufio.NewReader(leak(request)).ReadString('\n')
		require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
		return strings.Contains(line, want)
	}

	for !answers(string(wire.Hello{}.Append(nil)), "-BUSY") {
		require.Less(t, len(leaked), limit, "no client was refused")
	}
	for range limit {
		leak("")
	}
	await(t, "a health check", func() bool { return answers("GET /healthz HTTP/1.0\r\nHost: localhost\r\n\r\n", "200") })
	for range 40 { // enough for new files
		_, err := early.Submit(t.Context(), jobs.Job{Queue: "q", Payload: make([]byte, 500_000)})
		require.NoError(t, err)
	}

	late, err := jobs.New(jobs.Options{Addrs: cluster.addrs, MaxOutage: 5 * time.Minute, Member: &jobs.Member{Name: "late"}})
	require.NoError(t, err)
	defer late.Close()
	waiting := make(chan error, 1)
	go func() { _, err := late.Stats(t.Context()); waiting <- err }()
	await(t, "an error with the cause", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, err := late.Stats(ctx)
		return strings.Contains(fmt.Sprint(err), "limit of 256 open files")
	})

	closeLeaked()
	require.NoError(t, <-waiting)
	require.NotContains(t, cluster.Nodes[0].Process().Output(), "too many open files")
}

// writeExecutable blocks forks meanwhile, since a child would keep the file open, and so not executable.
func writeExecutable(t *testing.T, path, text string) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	require.NoError(t, os.WriteFile(path, []byte(text), 0o700))
}
