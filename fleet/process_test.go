//go:build unix

package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// process returns a command that runs fleet in its own process, after the shell commands in
// prelude. It uses a pool named "p", with one member for each of the given shell scripts.
func process(t *testing.T, prelude string, scripts ...string) *exec.Cmd {
	dir := home(t)
	var names, tables string
	for i, script := range scripts {
		name := string(rune('a' + i))
		names += "'" + name + "',"
		tables += "[models." + name + "]\ntool = 'script'\nargs = ['-c', '''" + script + "\n''']\n"
	}
	file := filepath.Join(dir, "fleet.toml")
	conf := "pools.p = [" + names + "]\ntools.script = { command = 'sh', silent = true }\n" + tables
	require.NoError(t, os.WriteFile(file, []byte(conf), 0o600))
	c := exec.Command("sh", "-c", prelude+"\nexec \"$0\" \"$@\"", os.Args[0], "--config", file, "lb", "p", "--failover", "always")
	c.Env = append(os.Environ(), asFleet+"=1", "GORACE=atexit_sleep_ms=0")
	c.Dir, c.Stderr = dir, new(bytes.Buffer)
	return c
}

// waitForExit waits for c, and returns its exit code and its log.
func waitForExit(c *exec.Cmd) (code int, log string) {
	_ = c.Wait() // the error is redundant with the exit code
	return c.ProcessState.ExitCode(), c.Stderr.(*bytes.Buffer).String()
}

// pipe returns a pipe with a read deadline, so that a read cannot hang the test.
func pipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	require.NoError(t, r.SetReadDeadline(time.Now().Add(time.Minute)))
	return r, w
}

// startUntilReady starts c and returns its output after the tool has printed the line "ready".
func startUntilReady(t *testing.T, c *exec.Cmd) *bufio.Reader {
	r, w := pipe(t)
	c.Stdout = w
	require.NoError(t, c.Start())
	require.NoError(t, w.Close())
	out := bufio.NewReader(r)
	line, err := out.ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "ready\n", line)
	return out
}

func TestLostOutputFailsWithoutARerun(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /dev/full")
	}
	const full = "cannot write the tool's standard output: no space left on device"
	for name, tc := range map[string]struct{ redirect, script, log string }{
		"full disk":        {"exec >/dev/full", "echo answer", full},
		"the tool fails":   {"exec >/dev/full", "echo answer; exit 3", full},
		"endless output":   {"exec >/dev/full", "exec yes", full},
		"read-only output": {"exec 1</dev/null", "echo answer", "bad file descriptor"},
		"closed pipe":      {"", "echo answer", "broken pipe"},
		"standard error":   {"exec 2>/dev/full", "echo warning >&2", ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := process(t, tc.redirect, "echo a >>runs; "+tc.script, "echo b >>runs")
			r, w := pipe(t)
			require.NoError(t, r.Close())
			c.Stdout = w
			require.NoError(t, c.Start())
			code, log := waitForExit(c)
			require.Equal(t, exitFailed, code, log)
			require.Contains(t, log, tc.log)
			runs, err := os.ReadFile(filepath.Join(c.Dir, "runs"))
			require.NoError(t, err)
			require.Equal(t, "a\n", string(runs))
		})
	}
}

// Another process that shares a pipe, such as Node.js, can make it non-blocking at any time.
func TestNonBlockingPipesLoseNothing(t *testing.T) {
	const size = 4 << 20
	var in, out [2]int
	require.NoError(t, syscall.Pipe(in[:]))
	require.NoError(t, syscall.Pipe(out[:]))
	file := func(fd int) *os.File {
		syscall.CloseOnExec(fd)
		f := os.NewFile(uintptr(fd), "pipe")
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	c := process(t, "", "echo; exec cat")
	stdin := file(in[0])
	input := file(in[1])
	output := file(out[0])
	stdout := file(out[1])
	c.Stdin, c.Stdout = stdin, stdout
	require.NoError(t, c.Start())
	_, err := output.Read(make([]byte, 1))
	require.NoError(t, err)
	require.NoError(t, syscall.SetNonblock(in[0], true))
	require.NoError(t, syscall.SetNonblock(out[1], true))
	require.NoError(t, stdin.Close())
	require.NoError(t, stdout.Close())

	_, err = input.Write(make([]byte, size)) // fills the output pipe, since nothing reads it yet
	require.NoError(t, err)
	require.NoError(t, input.Close())
	n, err := io.Copy(io.Discard, output)
	require.NoError(t, err)
	code, log := waitForExit(c)
	require.Zero(t, code, log)
	require.EqualValues(t, size, n)
}

func TestBrokenInputFailsWithoutARerun(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("relies on how Linux resets a Unix socket")
	}
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	require.NoError(t, err)
	stdin := os.NewFile(uintptr(fds[0]), "socket")
	defer stdin.Close()
	_, err = stdin.WriteString("unread")
	require.NoError(t, err)
	require.NoError(t, syscall.Close(fds[1])) // closing with unread data resets the other end

	c := process(t, "", "cat", "cat")
	c.Stdin = stdin
	require.NoError(t, c.Start())
	code, log := waitForExit(c)
	require.Equal(t, exitFailed, code, log)
	require.Contains(t, log, "cannot read the tool's standard input: connection reset by peer")
	require.NotContains(t, log, "try 2/2")
}

func TestIgnoredSignalsStayIgnored(t *testing.T) {
	for name, sig := range map[string]syscall.Signal{"HUP": syscall.SIGHUP, "INT": syscall.SIGINT} {
		t.Run(name, func(t *testing.T) {
			c := process(t, "trap '' "+name, "echo ready; read line; kill -"+name+" $$; echo finished")
			input, err := c.StdinPipe()
			require.NoError(t, err)
			out := startUntilReady(t, c)
			require.NoError(t, c.Process.Signal(sig))
			require.NoError(t, input.Close())
			rest, err := io.ReadAll(out)
			require.NoError(t, err)
			code, log := waitForExit(c)
			require.Zero(t, code, log)
			require.Equal(t, "finished\n", string(rest))
		})
	}
}

func TestTheToolAndItsChildrenDieWithFleet(t *testing.T) {
	for _, target := range []string{"process", "group"} {
		t.Run(target, func(t *testing.T) {
			// The tool's processes inherit descriptor 3, so its pipe reaches EOF when the last of
			// them exits.
			c := process(t, "", "trap '' HUP TERM PIPE; sleep 90 & echo ready; wait")
			alive, w := pipe(t)
			c.ExtraFiles, c.SysProcAttr = []*os.File{w}, &syscall.SysProcAttr{Setpgid: true}
			startUntilReady(t, c)
			require.NoError(t, w.Close())
			pid := c.Process.Pid
			if target == "group" {
				pid = -pid
			}
			require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
			waitForExit(c)
			_, err := alive.Read(make([]byte, 1))
			require.ErrorIs(t, err, io.EOF)
		})
	}
}

// Once the tool has exited, its background processes survive the death of fleet, even if fleet is
// still writing the tool's output.
func TestBackgroundProcessOfFinishedToolSurvivesFleet(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	c := process(t, "", "(echo ready; exec cat) <&3 >&4 2>&4 & echo answer")
	itsInput, input := pipe(t)
	output, itsOutput := pipe(t)
	_, full := pipe(t)
	raw, err := full.SyscallConn()
	require.NoError(t, err)
	require.NoError(t, raw.Control(func(fd uintptr) {
		for err == nil {
			_, err = syscall.Write(int(fd), make([]byte, 4096))
		}
	}))
	require.ErrorIs(t, err, syscall.EAGAIN)
	c.Stdout, c.ExtraFiles = full, []*os.File{itsInput, itsOutput}
	require.NoError(t, c.Start())
	defer func() { _ = c.Process.Kill() }()
	require.NoError(t, itsOutput.Close())
	left := bufio.NewScanner(output)
	require.True(t, left.Scan(), left.Err())

	require.Eventually(t, func() bool { return !hasChildren(c.Process.Pid) }, time.Minute, 10*time.Millisecond, "the tool and the guard end")
	require.NoError(t, c.Process.Kill())
	code, log := waitForExit(c)
	require.Equal(t, -1, code, "fleet was still writing: %s", log)
	_, err = input.WriteString("alive\n")
	require.NoError(t, err)
	require.True(t, left.Scan(), left.Err())
	require.Equal(t, "alive", left.Text())
}

func hasChildren(pid int) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	return slices.ContainsFunc(files, func(file string) bool {
		status, _ := os.ReadFile(file) // the process may be gone
		return bytes.Contains(status, fmt.Appendf(nil, "\nPPid:\t%d\n", pid))
	})
}

func TestToolPathAndPWDFollowWorkingDirectory(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	for _, dir := range []string{"start", "start/work", "start/work/bin", "elsewhere/bin", "elsewhere/deep"} {
		require.NoError(t, os.MkdirAll(filepath.Join(root, dir), 0o700))
		// Use env to print PWD. A shell script would hide a wrong value, because a shell resets PWD
		// when it starts.
		env, err := exec.LookPath("env")
		require.NoError(t, err)
		require.NoError(t, os.Symlink(env, filepath.Join(root, dir, "env")))
	}
	require.NoError(t, os.Symlink("../elsewhere/deep", filepath.Join(root, "start/link")))
	require.NoError(t, os.Symlink("env", filepath.Join(root, "start/work/bin/printer")))
	require.NoError(t, os.Symlink("env", filepath.Join(root, "start/printer")))

	for name, tc := range map[string]struct{ command, model, pwd string }{
		"no dir":                  {"env", "", "start"},
		"absolute":                {"env", "dir = 'ROOT/elsewhere/'", "elsewhere"},
		"relative":                {"env", "dir = 'work'", "start/work"},
		"symbolic link":           {"env", "dir = 'link'", "start/link"},
		"parent of a link":        {"bin/env", "dir = 'link/..'", "elsewhere"},
		"command in dir":          {"bin/printer", "dir = 'work'", "start/work"},
		"command in dot":          {"./printer", "dir = '.'", "start"},
		"the model's PATH":        {"printer", "env.PATH = 'ROOT/start/work/bin'", "start"},
		"relative PATH":           {"printer", "dir = 'work'\nenv.PATH = '/nowhere:bin'", "start/work"},
		"fleet's PATH comes next": {"env", "env.PATH = '/nowhere'", "start"},
		"the model's PWD":         {"env", "dir = 'work'\nenv.PWD = 'ROOT/mine'", "mine"},
	} {
		t.Run(name, func(t *testing.T) {
			home(t)
			t.Chdir(filepath.Join(root, "start"))
			t.Setenv("PWD", "/stale")
			conf := "p = ['m']\n[tools.t]\nsilent = true\ncommand = '" + tc.command + "'\n[models.m]\ntool = 't'\n" + tc.model
			code, out, log := fleet(t, strings.ReplaceAll(conf, "ROOT", root), "lb", "p")
			require.Zero(t, code, log)
			require.Contains(t, strings.Split(out, "\n"), "PWD="+filepath.Join(root, tc.pwd))
		})
	}
}
