package testserver_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestClusterNodeCanBindItsBusPort(t *testing.T) {
	r := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--cluster-enabled", "yes"}})
	require.Contains(t, r.Text("CLUSTER", "INFO"), "cluster_state:fail")
}

func TestRestartFailsIfAnotherServerOwnsThePort(t *testing.T) {
	stranger := testserver.StartRedis(t, testserver.RedisOptions{})
	f := &fakeTB{TB: t}
	f.play(func() {
		r := testserver.StartRedis(f, testserver.RedisOptions{})
		addr := r.Addr()
		r.Kill9()
		require.Equal(t, "OK", stranger.Text("CONFIG", "SET", "port", addr[strings.LastIndexByte(addr, ':')+1:]))
		r.Restart()
	})
	require.Regexp(t, `^restart of \S+-server`, f.failed)
}

// fakeTB is a testing.TB that records the messages of Skip and Fatal. Like the real methods, they
// exit the calling goroutine.
type fakeTB struct {
	testing.TB
	skipped, failed string
	cleanups        []func()
}

func (f *fakeTB) Helper()           {}
func (f *fakeTB) Cleanup(fn func()) { f.cleanups = append(f.cleanups, fn) }
func (f *fakeTB) Skip(args ...any)  { f.skipped = fmt.Sprint(args...); runtime.Goexit() }
func (f *fakeTB) Fatal(args ...any) { f.failed = fmt.Sprint(args...); runtime.Goexit() }
func (f *fakeTB) Fatalf(format string, args ...any) {
	f.failed = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// play runs fn as a test body in a new goroutine, runs the cleanups, and waits for both.
func (f *fakeTB) play(fn func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			for i := len(f.cleanups) - 1; i >= 0; i-- {
				f.cleanups[i]()
			}
		}()
		fn()
	}()
	<-done
}

func TestMissingBinarySkipsUnlessServersAreRequired(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: no server is started")
	}
	start := func(tb testing.TB) {
		testserver.StartRedis(tb, testserver.RedisOptions{Binary: "no-such-redis-server"})
	}
	t.Setenv("FULLDUPLEX_REQUIRE_SERVERS", "")
	f := &fakeTB{TB: t}
	f.play(func() { start(f) })
	require.Contains(t, f.skipped, "Debian package redis-server")
	require.Empty(t, f.failed)

	t.Setenv("FULLDUPLEX_REQUIRE_SERVERS", "1")
	f = &fakeTB{TB: t}
	f.play(func() { start(f) })
	require.Contains(t, f.failed, "Debian package redis-server")
	require.Empty(t, f.skipped)
}

func TestStartupFailureReportsServerOutput(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: no server is started")
	}
	if _, err := exec.LookPath("redis-server"); err != nil {
		testserver.Missing(t, "redis-server is not installed (Debian package redis-server)")
	}
	f := &fakeTB{TB: t}
	f.play(func() { testserver.StartRedis(f, testserver.RedisOptions{Args: []string{"--no-such-directive", "1"}}) })
	require.Contains(t, f.failed, "ended while starting")
	require.Contains(t, f.failed, "no-such-directive")
}

// script writes a shell script to use as a fake server binary, and returns its path.
func script(t *testing.T, text string) string {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("needs a shell")
	}
	path := filepath.Join(t.TempDir(), "server")
	require.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n"+text+"\n"), 0o700))
	return path
}

func TestABuildWithoutTLSIsSkipped(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: no server is started")
	}
	t.Setenv("FULLDUPLEX_REQUIRE_SERVERS", "")
	f := &fakeTB{TB: t}
	binary := script(t, "echo 'Bad directive or wrong number of arguments'; exit 1")
	f.play(func() { testserver.StartRedis(f, testserver.RedisOptions{Binary: binary, TLS: true}) })
	require.Contains(t, f.skipped, "cannot serve TLS")
	require.Contains(t, f.skipped, "Bad directive")
}

func TestStartRetriesWhenPortIsInUse(t *testing.T) {
	marks := t.TempDir()
	binary := script(t, `
if [ ! -e "$1/second" ]; then touch "$1/second"; echo "Address already in use"; exit 1; fi
exec sleep 600`)
	var ports []int
	p := testserver.Start(t, testserver.Spec{
		Binary: binary, Package: "none",
		Args: func(p testserver.Place) []string { ports = append(ports, p.Port); return []string{marks} },
		Ready: func(context.Context, testserver.Ask) error {
			if len(ports) < 2 {
				return errors.New("not yet")
			}
			return nil
		},
	})
	require.Len(t, ports, 2)
	require.True(t, strings.HasSuffix(p.Addr(), fmt.Sprint(":", ports[1])))
	require.Contains(t, p.Output(), "in use")
	require.DirExists(t, p.Dir())
}
