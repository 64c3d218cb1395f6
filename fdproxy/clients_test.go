package main

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// languages lists test programs that use unmodified Redis client libraries of other languages. A
// program is skipped if its library is not installed.
var languages = []struct {
	client       string
	interpreters []string // the first one that has the library is used
	check        []string // interpreter arguments that succeed if the library is installed
}{
	{"client.py", []string{"python3", "/usr/bin/python3"}, []string{"-c", "import redis"}},
	{"client.js", []string{"node"}, []string{"-e", `require("redis")`}},
	{"client.php", []string{"php"}, []string{"-r", "new Redis;"}},
}

func TestClientsOfOtherLanguagesWorkUnchanged(t *testing.T) {
	t.Parallel()
	for _, l := range languages {
		t.Run(l.client, func(t *testing.T) {
			t.Parallel()
			var why []byte
			for _, interpreter := range l.interpreters {
				out, err := interpret(t, interpreter, l.check...).CombinedOutput()
				if err == nil {
					runClient(t, interpreter, "testdata/"+l.client)
					return
				}
				why = append(out, err.Error()...)
			}
			t.Skipf("the Redis library for %s is not installed: %s", l.interpreters[0], why)
		})
	}
}

// interpret returns a command that runs interpreter, with Debian's Node.js modules added to
// NODE_PATH.
func interpret(t *testing.T, interpreter string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), interpreter, args...)
	cmd.Env = append(os.Environ(), "NODE_PATH="+os.Getenv("NODE_PATH")+string(os.PathListSeparator)+"/usr/share/nodejs")
	return cmd
}

// runClient runs a client program against the proxy until it exits. Each time the program prints
// the line "kill", the Redis server is killed and restarted.
func runClient(t *testing.T, args ...string) {
	s := durable(t)
	socket, _ := start(t, s.Addr())
	cmd := interpret(t, args[0], args[1:]...)
	cmd.Env = append(cmd.Env, "SOCKET="+socket)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	last := ""
	for lines := bufio.NewScanner(out); lines.Scan(); {
		last = lines.Text()
		if last == "kill" {
			s.Kill9()
			s.Restart()
			_, err = io.WriteString(in, "\n")
			require.NoError(t, err)
		}
	}
	require.NoError(t, cmd.Wait())
	require.Equal(t, "done", last)
}

func TestRedisCLIWorks(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("redis-cli"); err != nil {
		t.Skip("redis-cli is not installed")
	}
	socket, _ := start(t, durable(t).Addr())
	for script, want := range map[string]string{
		`printf 'SET k "a b"\nMULTI\nINCR n\nINCR n\nEXEC\nGET k\n' | redis-cli -s "$SOCKET"`: "OK\nOK\nQUEUED\nQUEUED\n1\n2\na b\n",
		`seq 5000 | sed 's/.*/SET key& "&"\r/' | redis-cli -s "$SOCKET" --pipe | tail -n 1`:   "errors: 0, replies: 5000\n",
	} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
		cmd.Env = append(os.Environ(), "SOCKET="+socket)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err)
		require.Equal(t, want, string(out))
	}
}
