//go:build unix

package main

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
)

// This test checks the built-in failure rules for curl against the installed curl.
func TestCurlFailsOverOnlyIfRequestHadNoEffect(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	var posts atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		posts.Add(1)
		b, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/good":
			_, _ = w.Write(b)
		case "/cut":
			panic(http.ErrAbortHandler)
		default:
			code := map[string]int{"/429": 429, "/503": 503, "/529": 529, "/400": 400, "/401": 401, "/500": 500}[r.URL.Path]
			w.WriteHeader(code)
		}
	}))
	defer s.Close()
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, closed.Close())

	for url, want := range map[string]string{
		s.URL + "/429":                        "failover-safe (reason=rate_limited)",
		s.URL + "/503":                        "failover-safe (reason=not_accepting)",
		s.URL + "/529":                        "failover-safe (reason=not_accepting)",
		"http://" + closed.Addr().String():    "failover-safe (reason=upstream_unreachable)",
		s.URL + "/400":                        "terminal (exit_code=22, reason=invalid_request)",
		s.URL + "/401":                        "terminal (exit_code=22, reason=auth_permanently_unusable)",
		s.URL + "/500":                        "terminal (exit_code=22, reason=task_failed)",
		s.URL + "/cut":                        "terminal (exit_code=52, reason=unclassified)", // the server may have processed the request
		"nothing://" + closed.Addr().String(): "terminal (exit_code=1, reason=unclassified)",
	} {
		home(t)
		posts.Store(0)
		conf := "p = ['first', 'second']\n[models.first]\ntool = 'curl'\nargs = ['" + url + "']\n" +
			"[models.second]\ntool = 'curl'\nargs = ['" + s.URL + "/good']\n"
		code, out, errs := fleet(t, conf, "lb", "p", "--", "--noproxy", "*", "-sS", "--fail", "--data-binary", "@-")
		require.Contains(t, errs, "[lb:p] first -> "+want+"\n")
		if strings.HasPrefix(want, "failover-safe") {
			require.Zero(t, code, errs)
			require.Equal(t, "what came in\n", out, "the second attempt has the same input")
		} else {
			require.Equal(t, exitFailed, code)
			require.LessOrEqual(t, posts.Load(), int32(1))
		}
	}
}

func TestCurlFailsOverAfterFailedHandshake(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	unreached := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the first server got a request") })
	secure := httptest.NewTLSServer(unreached)
	defer secure.Close()
	mutual := httptest.NewUnstartedServer(unreached)
	mutual.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}
	mutual.StartTLS()
	defer mutual.Close()
	plain := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer plain.Close()
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer frozen.Close()

	for name, args := range map[string][]string{
		"unknown CA":            {secure.URL},
		"wrong pin":             {secure.URL, "-k", "--pinnedpubkey", "sha256//AAAA"},
		"no client certificate": {mutual.URL, "-k"},
		"no TLS":                {"https://" + plain.Listener.Addr().String()},
		"frozen":                {"https://" + frozen.Addr().String(), "--connect-timeout", "0.3"},
		"frozen until max-time": {"https://" + frozen.Addr().String(), "--max-time", "0.3"},
		"tunnel refused":        {secure.URL, "--noproxy", "", "--proxy", plain.URL},
		"tunnel frozen":         {secure.URL, "--noproxy", "", "--proxy", frozen.Addr().String(), "--connect-timeout", "0.3"},
	} {
		t.Run(name, func(t *testing.T) {
			home(t)
			conf := "p = ['first', 'second']\n[models.first]\ntool = 'curl'\nargs = ['--noproxy', '*', '" + strings.Join(args, "', '") + "']\n" +
				"[models.second]\ntool = 'curl'\nargs = ['file:///dev/null']\n"
			code, _, errs := fleet(t, conf, "lb", "p", "--", "-sS")
			require.Zero(t, code, errs)
			require.Contains(t, errs, "first -> failover-safe (reason=upstream_unreachable)")
		})
	}
}

// onTerminal runs the test binary as fleet on a pseudo-terminal, through the given shell script. It
// returns the exit code and all terminal output. The press argument maps prompts to keystrokes:
// whenever the output ends with a prompt, onTerminal types its keystrokes.
func onTerminal(t *testing.T, conf, script string, press map[string]string) (code int, seen string) {
	file := filepath.Join(home(t), "fleet.toml")
	require.NoError(t, os.WriteFile(file, []byte(models+conf), 0o600))
	c := exec.Command("sh", "-mc", script, os.Args[0], "--config", file, "lb", "p", "--")
	c.Env = append(os.Environ(), asFleet+"=1")
	screen, err := pty.StartWithSize(c, &pty.Winsize{Rows: 24, Cols: 80})
	require.NoError(t, err)
	defer screen.Close()
	for b := make([]byte, 1024); ; {
		n, err := screen.Read(b)
		seen += string(b[:n])
		if err != nil { // all processes have closed the terminal
			require.True(t, errors.Is(err, syscall.EIO) || errors.Is(err, io.EOF), err)
			break
		}
		for text, keys := range press {
			if strings.HasSuffix(seen, text) {
				_, err := screen.WriteString(keys)
				require.NoError(t, err)
			}
		}
	}
	_ = c.Wait() // the error is redundant with the exit code
	return c.ProcessState.ExitCode(), strings.ReplaceAll(seen, "\r\n", "\n")
}

func TestCtrlCStopsRunRegardlessOfExitCode(t *testing.T) {
	code, seen := onTerminal(t, "p = ['busy', 'stubborn', 'good']\n[models.stubborn]\ntool = 'sh'\n"+
		"args = ['-c', 'trap \"exit 29\" INT; echo ready; while :; do sleep 0.1; done']\n", `exec "$0" "$@"`, map[string]string{"ready\r\n": "\x03"})
	require.Equal(t, exitInterrupted, code)
	require.Equal(t, `[lb:p] try 1/3 sh:busy
[lb:p] busy -> failover-safe (reason=rate_limited)
[lb:p] trying next model...
[lb:p] try 2/3 sh:stubborn
ready
^C[lb:p] stubborn -> terminal (exit_code=29, reason=user_interrupted)
[lb:p] stop failover: user interrupted
[lb:p] 2 attempts failed:
[lb:p] busy -> failover-safe (reason=rate_limited)
[lb:p] stubborn -> terminal (exit_code=29, reason=user_interrupted)
`, seen)
}

func TestCtrlCInRawTerminalStopsFailover(t *testing.T) {
	for name, c := range map[string]struct {
		keys, exit, redirect string
		want                 int
	}{
		"Ctrl-C":            {"\x03", "130", "", exitInterrupted},
		"kitty's encoding":  {"\x1b[99;5u", "130", "", exitInterrupted},
		"redirected output": {"\x03", "130", ">/dev/null", exitInterrupted},
		"another exit code": {"\x03", "1", "", exitDone},
		"another key":       {"q", "130", "", exitDone},
	} {
		t.Run(name, func(t *testing.T) {
			conf := "p = ['raw', 'next']\n[models.next]\ntool = 'sh'\nargs = ['-c', 'true']\n[models.raw]\ntool = 'sh'\n" +
				"args = ['-c', 'stty raw -echo; printf ready >&2; head -c 1 >/dev/null; exit " + c.exit + "']\n"
			code, seen := onTerminal(t, conf, `exec "$0" "$1" "$2" lb p --failover always `+c.redirect, map[string]string{"ready": c.keys})
			require.Equal(t, c.want, code, seen)
			require.Equal(t, c.want == exitDone, strings.Contains(seen, "try 2/2"), seen)
		})
	}
}

// As a background job, fleet must not take keyboard input. It would be stopped as soon as it
// changed the terminal's settings.
func TestBackgroundJobDoesNotReadTerminal(t *testing.T) {
	code, seen := onTerminal(t, "p = ['reader']\n[models.reader]\ntool = 'sh'\nargs = ['-c', 'cat; echo done']\n", `"$0" "$@" & wait $!`, nil)
	require.Zero(t, code, seen)
	require.Contains(t, seen, "[lb:p] try 1/1 sh:reader\ndone\n")
}
