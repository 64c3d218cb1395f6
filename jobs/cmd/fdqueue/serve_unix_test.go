//go:build unix

package main

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// serve returns a function that sends a request and returns its status, and one that stops the server.
func (f fixture) serve(flags ...string) (status func(method, path, token, host string) int, stop func()) {
	t := f.t
	output, out := io.Pipe()
	exited := make(chan int)
	go func() {
		code := run(append([]string{"serve", "--listen", "127.0.0.1:0", "--to", f.url}, flags...), out, t.Output())
		_ = out.Close()
		exited <- code
	}()
	url, err := bufio.NewReader(output).ReadString('\n')
	require.NoError(t, err)

	status = func(method, path, token, host string) int {
		r, err := http.NewRequest(method, strings.TrimSpace(url)+path, nil)
		require.NoError(t, err)
		r.SetBasicAuth("any", token)
		r.Host, r.Close = host, true
		response, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		return response.StatusCode
	}
	return status, func() {
		require.NoError(t, syscall.Kill(syscall.Getpid(), syscall.SIGTERM))
		require.Zero(t, <-exited)
	}
}

func TestServeFollowsTheRulesForTokensAndAddresses(t *testing.T) {
	f := start(t)
	const token = "0123456789abcdef"
	f.fails("serve", "add --token-file, or --trust-local")
	f.fails("serve --token-file "+writeFile(t, "short"), "at least 16")
	f.fails("serve --listen :0 --token-file "+writeFile(t, token), "want a loopback address")

	status, stop := f.serve("--token-file", writeFile(t, token), "--to", strings.Replace(f.url, "hooks", "other", 1))
	const pause = "?route=queue/pause&queue=acme"
	require.Equal(t, http.StatusOK, status("GET", "readyz", "", ""))
	require.Equal(t, http.StatusUnauthorized, status("GET", "", "", ""))
	require.Equal(t, http.StatusMethodNotAllowed, status("POST", "healthz"+pause, "", ""))
	require.Equal(t, http.StatusNoContent, status("POST", pause+"&set=other", token, ""))
	require.False(t, f.status("acme").Paused)
	require.Equal(t, http.StatusNoContent, status("POST", pause, token, ""))
	require.True(t, f.status("acme").Paused)
	stop()

	status, stop = f.serve("--trust-local")
	require.Equal(t, http.StatusOK, status("GET", "", "", ""))
	require.Equal(t, http.StatusForbidden, status("GET", "", "", "other.test"))
	stop()
}

func TestADeadShardHidesOnlyItsOwnQueues(t *testing.T) {
	cluster := testserver.StartCluster(t, "--cluster-require-full-coverage", "no")
	masterOf := func(name string) *testserver.Redis {
		return cluster.Master(cluster.Master(0).Int("CLUSTER", "KEYSLOT", name))
	}
	own := masterOf("hooks")
	f := fixture{t: t, url: "redis://" + own.Addr() + "?set=hooks"}
	queueOn := map[bool]string{} // by whether it is on the shard of the set's own keys
	for i := 0; len(queueOn) < 2; i++ {
		queueOn[masterOf(fmt.Sprint("q", i)) == own] = fmt.Sprint("q", i)
	}
	for _, queue := range queueOn {
		f.ok("job submit hello --queue " + queue)
	}
	status, stop := f.serve()
	defer stop()
	require.Equal(t, http.StatusNoContent, status("POST", "?route=queue/pause&queue="+queueOn[false], "", ""))

	lost := masterOf(queueOn[false])
	cluster.Replica(lost).Kill9()
	lost.Kill9()
	out, message, code := f.run("queue list")
	require.Regexp(t, "DEAD\n"+queueOn[true]+" +active +1 [ 0]+\n$", out)
	require.Contains(t, message, "1 of 2 queues could not be read")
	require.Equal(t, 1, code)
	require.Equal(t, http.StatusOK, status("GET", "?route=stats&exact=true", "", ""))
	require.Equal(t, http.StatusOK, status("GET", "?route=jobs&state=waiting", "", ""))
}
