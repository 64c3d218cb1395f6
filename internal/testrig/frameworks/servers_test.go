package frameworks

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// freezeTime is how long the primary is paused before it is killed, so that commands are in flight
// at the crash.
const freezeTime = 300 * time.Millisecond

// servers is everything that the programs of one run connect to.
type servers struct {
	t        *testing.T
	fault    fault
	logs     string
	primary  *testserver.Redis
	sentinel *testserver.Sentinel // nil unless the fault is a failover
	proxy    *testserver.Process  // nil in a direct run
}

func startServers(t *testing.T, f fault, logs string) *servers {
	args := []string{
		"--appendonly", "yes", "--appendfsync", "always",
		"--auto-aof-rewrite-percentage", "0", "--aof-use-rdb-preamble", "no",
	}
	s := &servers{t: t, fault: f, logs: logs}
	if f.failover {
		s.sentinel = testserver.StartSentinel(t, args...)
		s.setDownAfter(stallTimeout) // Prevent spurious failovers on a busy machine.
		s.sentinel.AwaitHealthy()
		s.primary, _ = s.sentinel.AwaitPrimary(nil)
	} else {
		s.primary = testserver.StartRedis(t, testserver.RedisOptions{Args: args})
	}
	t.Cleanup(func() { s.saveLog("server.log", s.primary.Process) })
	return s
}

func (s *servers) setDownAfter(d time.Duration) {
	for _, n := range s.sentinel.Sentinels {
		n.Text("SENTINEL", "SET", testserver.PrimaryName,
			"down-after-milliseconds", fmt.Sprint(d.Milliseconds()), "failover-timeout", "5000")
	}
}

func (s *servers) saveLog(name string, p *testserver.Process) {
	assert.NoError(s.t, os.WriteFile(filepath.Join(s.logs, name), []byte(p.Output()), 0o600))
}

func (s *servers) startProxy(onFailure string) {
	to := s.primary.Addr()
	if s.sentinel != nil {
		addrs := s.sentinel.Addrs()
		to = addrs[0] + "?master_name=" + testserver.PrimaryName + "&addr=" + strings.Join(addrs[1:], "&addr=")
	}
	binary, err := filepath.Abs(*proxyBinary)
	require.NoError(s.t, err)
	require.FileExists(s.t, binary)
	var log string
	s.proxy = testserver.Start(s.t, testserver.Spec{
		Binary: binary,
		Args: func(p testserver.Place) []string {
			log = filepath.Join(p.Dir, "output.log")
			args := []string{"--to", "redis://" + to, "--listen", fmt.Sprint("127.0.0.1:", p.Port)}
			if onFailure != "unset" {
				args = append(args, "--on-failure", onFailure)
			}
			return args
		},
		// Check the proxy's log for its address, because a PING could be answered by another
		// process that has taken the port.
		Ready: func(_ context.Context, at testserver.Ask) error {
			text, err := os.ReadFile(log)
			if err == nil && !strings.Contains(string(text), "address="+at.Addr) {
				err = fmt.Errorf("not listening on %s", at.Addr)
			}
			return err
		},
	})
	s.t.Cleanup(func() { s.saveLog("fdproxy.log", s.proxy) })
}

// env returns the environment variables that hold the server addresses. Direct runs use the
// framework's own Sentinel support.
func (s *servers) env() []string {
	server, sentinels := s.primary.Addr(), ""
	if s.proxy != nil {
		server = s.proxy.Addr()
	} else if s.sentinel != nil {
		sentinels = strings.Join(s.sentinel.Addrs(), " ")
	}
	ports := strings.NewReplacer("127.0.0.1:", "").Replace
	return []string{
		"SERVER_PORT=" + ports(server), "SENTINEL_PORTS=" + ports(sentinels),
		"PRIMARY_NAME=" + testserver.PrimaryName,
	}
}

// crash kills the primary and returns the history in its AOF.
func (s *servers) crash() history {
	s.primary.Stop()
	time.Sleep(freezeTime)
	s.primary.Kill9()
	return readHistory(s.t, s.primary)
}

// restore restarts the killed primary or lets the Sentinels replace it, and waits until a primary
// is serving.
func (s *servers) restore() {
	if s.sentinel == nil {
		time.Sleep(s.fault.downtime)
		s.primary.Restart()
		return
	}
	s.setDownAfter(3 * time.Second)
	s.primary, _ = s.sentinel.AwaitPrimary(s.primary)
	s.sentinel.AwaitHealthy()
	s.setDownAfter(stallTimeout)
}
