//go:build unix

package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// postTwice runs curl against a server that answers with status, and reports whether the second model was asked.
// A redirect leads to a 503.
func postTwice(t *testing.T, status int, args ...string) bool {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	var second atomic.Bool
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Path[1:])
		second.Store(second.Load() || status == http.StatusOK)
		w.Header().Set("Location", "/503")
		w.WriteHeader(status)
	}))
	defer s.Close()

	conf := "p = ['first', 'second']\n[models.first]\ntool = 'curl'\nargs = ['" + s.URL + "/" + strconv.Itoa(status) + "']\n" +
		"[models.second]\ntool = 'curl'\nargs = ['" + s.URL + "/200']\n"
	fleet(t, conf, append([]string{"lb", "p", "--", "--noproxy", "*", "-fsS"}, args...)...)
	return second.Load()
}

func TestCurlRCDoublesNoRequestInAnyPlace(t *testing.T) {
	for _, file := range []string{".curlrc", "config/.curlrc", "config/curlrc"} {
		for rc, args := range map[string]string{"data = a\n": "-L", "location\n": "-d a -D /dev/stderr --stderr errors"} {
			t.Run(file+" "+rc, func(t *testing.T) {
				dir := home(t)
				t.Chdir(dir)
				require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
				require.NoError(t, os.WriteFile(file, []byte(rc), 0o600))

				require.False(t, postTwice(t, http.StatusSeeOther, strings.Fields(args)...))
				require.True(t, postTwice(t, http.StatusServiceUnavailable, "-L", "-d", "a"))
			})
		}
	}
}

func TestCurlRCThatMayBeIgnoredHidesNoRequest(t *testing.T) {
	for file, sends := range map[string]bool{".curlrc": false, "config/.curlrc": true, "config/curlrc": true} {
		t.Chdir(home(t))
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
		require.NoError(t, os.WriteFile(file, []byte("get\n"), 0o600))

		curl := &exec.Cmd{Args: []string{"curl", "-d", "a"}}
		require.Equal(t, sends, parseCurl("", findCurlRC(curl), curl.Args[1:], nil).group().sends(), file)
		require.Empty(t, findCurlRC(&exec.Cmd{Args: []string{"curl", "-q"}}).files)
	}
}

// A system service often has no HOME.
func TestCurlRCOfTheAccountComesLast(t *testing.T) {
	account, other := t.TempDir(), t.TempDir()
	for _, dir := range []string{account, other} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, ".curlrc"), []byte("data = a\n"), 0o600))
	}

	for env, want := range map[string]curlRC{
		"TERM=dumb":           {files: []string{filepath.Join(account, ".curlrc")}},
		"HOME=":               {files: []string{filepath.Join(account, ".curlrc")}},
		"HOME=" + t.TempDir(): {files: []string{filepath.Join(account, ".curlrc")}, unsure: true},
		"HOME=" + other:       {files: []string{filepath.Join(other, ".curlrc")}},
	} {
		rc := findCurlRCOf(&exec.Cmd{Args: []string{"curl"}, Env: []string{env}}, account)
		require.Equal(t, want, rc, env)
		require.True(t, parseCurl("", rc, nil, nil).group().sends(), env)
	}
}

func TestCurlFailsOverWithoutATemporaryDirectory(t *testing.T) {
	if _, err := os.Stat("/dev/shm"); err != nil {
		t.Skip("the system has no /dev/shm")
	}
	t.Setenv("TMPDIR", filepath.Join(home(t), "missing"))
	require.True(t, postTwice(t, http.StatusServiceUnavailable, "-L", "-d", "a"))
	require.False(t, postTwice(t, http.StatusSeeOther, "-L", "-d", "a"))
}
