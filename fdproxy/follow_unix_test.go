//go:build unix

package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// replacements are the ways to give the file dir/name new contents. Each also creates the file.
var replacements = map[string]func(t *testing.T, dir, name, text string){
	"rename": func(t *testing.T, dir, name, text string) {
		writeFile(t, filepath.Join(dir, "next"), text)
		require.NoError(t, os.Rename(filepath.Join(dir, "next"), filepath.Join(dir, name)))
	},
	"in place with the same mtime": func(t *testing.T, dir, name, text string) {
		path, mtime := filepath.Join(dir, name), time.Unix(1e9, 0)
		writeFile(t, path, text)
		require.NoError(t, os.Chtimes(path, mtime, mtime))
	},
	// In a Kubernetes volume, each file is a link into ..data, a link to the current version.
	"swap of a link": func(t *testing.T, dir, name, text string) {
		data, next := filepath.Join(dir, "..data"), filepath.Join(dir, "..data_tmp")
		version, err := os.MkdirTemp(dir, "..version")
		require.NoError(t, err)
		old, err := os.Readlink(data)
		if err == nil {
			require.NoError(t, os.CopyFS(version, os.DirFS(old)))
		}
		writeFile(t, filepath.Join(version, name), text)
		require.NoError(t, os.Symlink(version, next))
		require.NoError(t, os.Rename(next, data))
		require.NoError(t, os.RemoveAll(old))
		if err := os.Symlink("..data/"+name, filepath.Join(dir, name)); err != nil {
			require.ErrorIs(t, err, os.ErrExist)
		}
	},
}

func writeFile(t *testing.T, path, text string) {
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

func contentsOf(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// recordedLog is a log writer that a test may read while the proxy runs.
type recordedLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *recordedLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *recordedLog) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

func (l *recordedLog) await(t *testing.T, text string) {
	require.Eventually(t, func() bool { return l.count(text) > 0 }, time.Minute, time.Millisecond, text)
}

func TestReplacedPasswordIsUsedWithoutSIGHUP(t *testing.T) {
	t.Parallel()
	for how, replace := range replacements {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			dir := t.TempDir()
			log := new(recordedLog)
			s.Text("ACL", "SETUSER", "app", "on", ">hunter1", ">hunter2", "+@all", "~*")
			replace(t, dir, "password", "hunter1\n")
			socket, _ := startLogging(t, log, "app:@"+s.Addr(), "--password-file", filepath.Join(dir, "password"))
			conn, r := connect(t, socket)
			requireReply(t, conn, r, "INCR n", ":1")

			replace(t, dir, "password", "hunter2\n")
			log.await(t, "msg=reloaded")
			s.Text("ACL", "SETUSER", "app", "<hunter1")
			s.Text("CLIENT", "KILL", "USER", "app")
			requireReply(t, conn, r, "EXISTS n", ":1") // a read, so that the proxy may resend it
			requireReply(t, conn, r, "INCR n", ":2")
			require.Zero(t, log.count("hunter"))
		})
	}
}

func TestCertificateAndKeyMayBeReplacedInTurn(t *testing.T) {
	t.Parallel()
	for how, replace := range replacements {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			dir := t.TempDir()
			log := new(recordedLog)
			old, renewed := testserver.NewCertificate(t), testserver.NewCertificate(t)
			replace(t, dir, "cert", contentsOf(t, old.CertFile))
			replace(t, dir, "key", contentsOf(t, old.KeyFile))
			socket, _ := startLogging(t, log, s.Addr(),
				"--tls-cert", filepath.Join(dir, "cert"), "--tls-key", filepath.Join(dir, "key"))
			dial := func(trusted testserver.Certificate) (*tls.Conn, *bufio.Reader) {
				trusted.Client.ServerName = "localhost"
				conn, err := tls.Dial("unix", socket, trusted.Client)
				require.NoError(t, err)
				t.Cleanup(func() { _ = conn.Close() })
				return conn, bufio.NewReader(conn)
			}

			replace(t, dir, "cert", contentsOf(t, renewed.CertFile))
			log.await(t, "private key does not match")
			before, beforeReplies := dial(old)
			replace(t, dir, "key", contentsOf(t, renewed.KeyFile))
			log.await(t, "msg=reloaded")
			after, afterReplies := dial(renewed)
			requireReply(t, before, beforeReplies, "INCR n", ":1")
			requireReply(t, after, afterReplies, "INCR n", ":2")
		})
	}
}

// followPassword loads a file with the password hunter1. poll checks that file n times.
func followPassword(t *testing.T) (s *secrets, log *recordedLog, poll func(n int)) {
	s, log = &secrets{config: &config{passwordFile: filepath.Join(t.TempDir(), "password")}}, new(recordedLog)
	writeFile(t, s.passwordFile, "hunter1")
	require.NoError(t, s.load())
	f := &follower{source: s.sources()[0], log: slog.New(slog.NewTextHandler(log, nil))}
	return s, log, func(n int) {
		for range n {
			f.poll()
		}
	}
}

func TestInvalidFileKeepsPasswordAndIsLoggedOnce(t *testing.T) {
	for fault, create := range map[string]func(path string) error{
		"is empty":           func(path string) error { return os.WriteFile(path, nil, 0o600) },
		"several lines":      func(path string) error { return os.WriteFile(path, []byte("hunter3\nhunter4"), 0o600) },
		"binary":             func(path string) error { return os.WriteFile(path, []byte("hunter3\x00"), 0o600) },
		"no such file":       func(string) error { return nil },
		"not a regular file": func(path string) error { return syscall.Mkfifo(path, 0o600) },
	} {
		s, log, poll := followPassword(t)
		for i, password := range []string{"hunter1", "hunter2"} {
			require.NoError(t, os.Remove(s.passwordFile))
			require.NoError(t, create(s.passwordFile))
			poll(10)
			require.Equal(t, password, *s.password.Load(), fault)
			require.Equal(t, i+1, log.count(fault), fault)

			require.NoError(t, os.RemoveAll(s.passwordFile))
			writeFile(t, s.passwordFile, "hunter2")
			poll(10)
			require.Equal(t, "hunter2", *s.password.Load(), fault)
		}
		require.Equal(t, 1, log.count("msg=reloaded"), fault)
		require.Zero(t, log.count("hunter"), fault)
	}
}

func TestHalfWrittenPasswordIsIgnored(t *testing.T) {
	s, log, poll := followPassword(t)
	for _, text := range []string{"", "hun", "hunter2"} {
		writeFile(t, s.passwordFile, text)
		poll(1)
		require.Equal(t, "hunter1", *s.password.Load())
	}
	poll(1)
	require.Equal(t, "hunter2", *s.password.Load())
	require.Zero(t, log.count("ERROR"))
}

// The file wins even if SIGHUP loaded contents that no poll has seen.
func TestPollUndoesShortLivedReload(t *testing.T) {
	s, _, poll := followPassword(t)
	poll(2)
	writeFile(t, s.passwordFile, "hunter2")
	require.NoError(t, s.load())
	writeFile(t, s.passwordFile, "hunter1")
	poll(2)
	require.Equal(t, "hunter1", *s.password.Load())
}

func TestPasswordFromPipeIsReadOnce(t *testing.T) {
	t.Parallel()
	s, log := testserver.StartRedis(t, testserver.RedisOptions{Password: "hunter2"}), new(recordedLog)
	pipe, pair := filepath.Join(t.TempDir(), "pipe"), testserver.NewCertificate(t)
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(pipe, []byte("hunter2\n"), 0o600) }()
	socket, stop := startLogging(t, log, s.Addr(),
		"--password-file", pipe, "--tls-cert", pair.CertFile, "--tls-key", pair.KeyFile)
	require.NoError(t, <-written)

	// The regular files are still followed. Their log lines also show that several polls have run.
	key := contentsOf(t, pair.KeyFile)
	writeFile(t, pair.KeyFile, "")
	log.await(t, "reload failed")
	writeFile(t, pair.KeyFile, key+"\n")
	log.await(t, "msg=reloaded")
	require.Zero(t, log.count("--password-file"))

	pair.Client.ServerName = "localhost"
	conn, err := tls.Dial("unix", socket, pair.Client)
	require.NoError(t, err)
	requireReply(t, conn, bufio.NewReader(conn), "INCR n", ":1")
	require.NoError(t, conn.Close())
	require.NoError(t, stop())
}
