package testserver

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// PrimaryName is the name under which the Sentinels monitor the primary.
const PrimaryName = "primary"

// Sentinel is a primary, its replicas, and three Sentinels that start a failover when the primary
// is unresponsive for a second. Each can be killed, stopped and restarted like any Process. The
// methods must be called from the test's goroutine, and fail the test on error.
//
// A failover is not complete when the new primary starts serving, but only when AwaitHealthy
// returns. Killing a Sentinel in between may undo it: when the old primary returns, the new one
// becomes its replica and loses the writes that it accepted.
type Sentinel struct {
	Nodes     []*Redis // initially the primary, then its replicas
	Sentinels []*Redis
	tb        testing.TB
}

// StartSentinel runs a primary, two replicas and three Sentinels. It returns when the replicas are
// in sync and the Sentinels have discovered each other. args are passed to each data node, as in
// StartCluster.
func StartSentinel(tb testing.TB, args ...string) *Sentinel {
	tb.Helper()
	return Monitor(tb, StartNodes(tb, 2, args...))
}

// Monitor starts three Sentinels for the result of StartNodes, and returns when they have
// discovered each other.
func Monitor(tb testing.TB, nodes []*Redis) *Sentinel {
	tb.Helper()
	s := &Sentinel{tb: tb, Nodes: nodes}
	port := strconv.Itoa(s.Nodes[0].place.Port)
	// Shorten the Sentinel periods, whose defaults suit slow failovers. The settings are lost on
	// restart.
	//
	//   - PUBLISH-PERIOD determines how soon Sentinels discover each other.
	//   - INFO-PERIOD determines how soon they learn a node's role.
	//   - PING-PERIOD must be below down-after, or a new primary is replaced before its first PING.
	//   - TILT-PERIOD is how long a Sentinel stays inactive after it was stalled for two seconds.
	periods := []string{
		"SENTINEL", "DEBUG", "PUBLISH-PERIOD", "200", "INFO-PERIOD", "500", "PING-PERIOD", "250", "TILT-PERIOD", "1000",
	}
	if !RedisVersion().AtLeast(7, 0) {
		periods = nil // not configurable before Redis 7.0, so failovers take longer
	}
	for range 3 {
		config := filepath.Join(tb.TempDir(), "sentinel.conf")
		if err := os.WriteFile(config, nil, 0o600); err != nil {
			tb.Fatal(err)
		}
		n := StartRedis(tb, RedisOptions{Config: config, First: periods, Args: []string{"--sentinel"}})
		s.Sentinels = append(s.Sentinels, n)
		n.Text("SENTINEL", "MONITOR", PrimaryName, "127.0.0.1", port, "2")
		n.Text("SENTINEL", "SET", PrimaryName, "down-after-milliseconds", "1000", "failover-timeout", "2000")
	}
	s.AwaitHealthy()
	return s
}

// Addrs returns the addresses of the Sentinels.
func (s *Sentinel) Addrs() []string { return addrs(s.Sentinels) }

// AwaitPrimary waits until exactly one node other than old reports the primary role, and returns it
// with the time waited. It polls the data nodes every 10 ms, because the Sentinels report the
// change later.
func (s *Sentinel) AwaitPrimary(old *Redis) (primary *Redis, took time.Duration) {
	s.tb.Helper()
	start := time.Now()
	await(s.tb, func() (err error) {
		primary, err = s.primary(old)
		return err
	})
	return primary, time.Since(start)
}

func (s *Sentinel) primary(old *Redis) (primary *Redis, err error) {
	for _, n := range running(s.Nodes) {
		if n == old {
			continue
		}
		if v, _ := n.Do("ROLE"); !strings.HasPrefix(text(v), "[master ") { // an error counts as not being the primary
			continue
		}
		if primary != nil {
			return nil, errors.New("two primaries")
		}
		primary = n
	}
	if primary == nil {
		return nil, errors.New("no primary")
	}
	return primary, nil
}

// Failover makes the Sentinels replace a healthy primary. It returns the new primary and the time
// waited for it.
func (s *Sentinel) Failover() (*Redis, time.Duration) {
	s.tb.Helper()
	old, _ := s.AwaitPrimary(nil)
	await(s.tb, func() error { // retry, because the command is refused while an earlier failover is finishing
		_, err := running(s.Sentinels)[0].Do("SENTINEL", "FAILOVER", PrimaryName)
		return err
	})
	return s.AwaitPrimary(old)
}

// AwaitHealthy waits until exactly one running node is the primary and the others are in sync with
// it. Each running Sentinel must also report that primary and know all nodes and Sentinels.
func (s *Sentinel) AwaitHealthy() {
	s.tb.Helper()
	awaitEvery(s.tb, settlePoll, func() error {
		primary, err := s.primary(nil)
		if err != nil {
			return err
		}
		for _, n := range running(s.Nodes) {
			if err := inSync(n); err != nil {
				return err
			}
		}
		for _, n := range running(s.Sentinels) {
			v, err := n.Do("SENTINEL", "MASTER", PrimaryName)
			if err != nil {
				return err
			}
			for _, want := range []string{
				fmt.Sprintf(" port %d ", primary.place.Port), " flags master ",
				fmt.Sprintf(" num-slaves %d ", len(s.Nodes)-1),
				fmt.Sprintf(" num-other-sentinels %d ", len(s.Sentinels)-1),
			} {
				if !strings.Contains(text(v), want) {
					return fmt.Errorf("%s does not say %q: %v", n.Addr(), want, v)
				}
			}
		}
		return nil
	})
}
