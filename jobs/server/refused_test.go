package server

import (
	"crypto/tls"
	"hash/crc32"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestNonLoopbackListenerRequiresTLSAndSecret(t *testing.T) {
	t.Parallel()
	cert := testserver.NewCertificate(t)
	for _, o := range []Options{{}, {Secret: "open sesame"}, {TLS: cert.Server}} {
		for _, o.Addr = range []string{":0", "0.0.0.0:0", "[::]:0"} {
			o.Dir = t.TempDir()
			_, err := Start(o)
			require.ErrorContains(t, err, "without TLS and a secret")
		}
	}
	s := start(t, Options{Addr: "127.0.0.1:0", Listen: "0.0.0.0:0", Secret: "open sesame", TLS: cert.Server})
	conn, err := tls.Dial("tcp", s.Addr(), cert.Client)
	require.NoError(t, err)
	c := &client{t: t, Conn: conn, scanner: newScanner()}
	t.Cleanup(func() { _ = c.Close() })
	require.ErrorIs(t, wire.ReadOK(c.do(testSubmit("a"))), wire.NoAuth)
	require.ErrorIs(t, wire.ReadOK(c.do(wire.Hello{Secret: "guess"})), wire.NoAuth)
	require.ErrorIs(t, wire.ReadOK(c.do(wire.Ping{})), wire.NoAuth)
	require.Eventually(t, func() bool {
		_, err := wire.ReadWelcome(c.do(wire.Hello{Secret: "open sesame"}))
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	_, err = wire.ReadIndex(c.do(testSubmit("a")))
	require.NoError(t, err)
}

func get(t *testing.T, url, secret string) (status int, body string) {
	r, err := http.NewRequest(http.MethodGet, url, nil)
	require.NoError(t, err)
	r.Header.Set("Authorization", "Bearer "+secret)
	answer, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	b, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, string(b)
}

func TestBackupRestoresAllJobsIntoNewCluster(t *testing.T) {
	t.Parallel()
	s := start(t, Options{Secret: "open sesame"})
	c := dialLeader(t, s)
	_, err := wire.ReadIndex(c.do(testSubmit("a")))
	require.NoError(t, err)
	status, _ := get(t, "http://"+s.Addr()+"/backup", "guess")
	require.Equal(t, http.StatusUnauthorized, status)
	status, backup := get(t, "http://"+s.Addr()+"/backup", "open sesame")
	require.Equal(t, http.StatusOK, status)
	_, metrics := get(t, "http://"+s.Addr()+"/metrics", "open sesame")
	require.Contains(t, metrics, "jobd_primary 1\n")
	require.Contains(t, metrics, `jobd_jobs_waiting{queue="q"} 1`+"\n")

	dir := t.TempDir()
	_, err = Start(Options{Dir: dir, Addr: "127.0.0.1:0", Backup: strings.NewReader(backup[:len(backup)/2]), Log: slog.New(slog.DiscardHandler)})
	require.ErrorContains(t, err, "damaged")
	again := start(t, Options{Dir: dir, Backup: strings.NewReader(backup)})
	c = dialLeader(t, again)
	_, err = wire.ReadIndex(c.do(testSubmit("a")))
	require.ErrorIs(t, err, wire.Exists)
	_, err = Start(Options{Dir: again.o.Dir, Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)})
	require.ErrorContains(t, err, "another process has it open")
	require.NoError(t, c.Close())
	require.NoError(t, again.Close())
	_, err = Start(Options{Dir: dir, Addr: "127.0.0.1:0", Backup: strings.NewReader(backup), Log: slog.New(slog.DiscardHandler)})
	require.ErrorContains(t, err, "has jobs already")
}

// checksums returns a checksum of each file below dir, by path.
func checksums(t *testing.T, dir string) map[string]uint32 {
	sums := map[string]uint32{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = crc32.ChecksumIEEE(content)
		return err
	}))
	require.NotEmpty(t, sums)
	return sums
}

func TestDamagedDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(dir string) error{
		"the log is missing": func(dir string) error { return os.Remove(filepath.Join(dir, "log")) },
		"the log is damaged": func(dir string) error {
			f, err := os.OpenFile(filepath.Join(dir, "log"), os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			_, err = f.WriteAt(make([]byte, 16<<10), 0)
			return err
		},
		"cannot be read": func(dir string) error { return os.WriteFile(filepath.Join(dir, "node"), []byte("{"), 0o600) },
	} {
		s := start(t, Options{})
		c := dialLeader(t, s)
		_, err := wire.ReadIndex(c.do(testSubmit("a")))
		require.NoError(t, err)
		require.NoError(t, c.Close())
		require.NoError(t, s.Close())
		require.NoError(t, damage(s.o.Dir))
		before := checksums(t, s.o.Dir)
		_, err = Start(Options{Dir: s.o.Dir, Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)})
		require.ErrorContains(t, err, name)
		require.ErrorContains(t, err, s.o.Dir)
		require.Equal(t, before, checksums(t, s.o.Dir), "%s: the files must stay as they were", name)
	}
}

func TestNodeOfAnotherClusterIsRejected(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 2)
	one := start(t, Options{Addr: addrs[0]})
	dialLeader(t, one)
	two := start(t, Options{Addr: addrs[1]})
	require.NoError(t, dialLeader(t, two).Close())
	require.NoError(t, two.Close())
	two, err := Start(Options{Dir: two.o.Dir, Addr: addrs[1], Peers: addrs, Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer two.Close()
	require.NoError(t, dialLeader(t, two).Close())
	require.Len(t, two.node.Nodes(), 1)
	conn, err := net.Dial("tcp", addrs[0])
	require.NoError(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, ">3\r\n$0\r\n\r\n$5\r\nother\r\n$3\r\nLOG\r\n")
	require.NoError(t, err)
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Contains(t, string(answer), "belongs to another cluster")
}
