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

// PrimaryName is what the Sentinels call the primary.
const PrimaryName = "primary"

// Sentinel is a primary with its replicas, and the three Sentinels that replace it when it does not answer for a second.
// Kill, stop and restart any of them as any Process. Its methods belong to the goroutine of the test and fail the test
// when they cannot do what they say.
//
// A failover goes on after the new primary serves, until AwaitHealthy returns. A Sentinel that is killed meanwhile may
// undo it: when the old primary is back, the new one becomes its replica, and what it was given is lost.
type Sentinel struct {
	Nodes     []*Redis // at first the primary, then its replicas
	Sentinels []*Redis
	tb        testing.TB
}

// StartSentinel runs two replicas, and returns when they are in sync and every Sentinel knows all others. The arguments
// are for each server of data, as those of StartCluster.
func StartSentinel(tb testing.TB, args ...string) *Sentinel {
	tb.Helper()
	return Monitor(tb, StartNodes(tb, 2, args...))
}

// Monitor starts the Sentinels for the result of StartNodes, and returns when each knows all others.
func Monitor(tb testing.TB, nodes []*Redis) *Sentinel {
	tb.Helper()
	s := &Sentinel{tb: tb, Nodes: nodes}
	port := strconv.Itoa(s.Nodes[0].place.Port)
	// The defaults are made for slow failovers. A Sentinel finds the others by what they publish, and the role of a node
	// by INFO; a new primary whose first PING comes later than down-after is replaced at once; and a Sentinel that did
	// not run for two seconds does nothing for the tilt period. They are forgotten at a restart.
	periods := []string{
		"SENTINEL", "DEBUG", "PUBLISH-PERIOD", "200", "INFO-PERIOD", "500", "PING-PERIOD", "250", "TILT-PERIOD", "1000",
	}
	if !RedisVersion().AtLeast(7, 0) {
		periods = nil // not configurable: failovers take longer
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

// Addrs are the addresses of the Sentinels.
func (s *Sentinel) Addrs() []string { return addrs(s.Sentinels) }

// AwaitPrimary waits until just one node, other than old, says that it is the primary, and says how long that took. It
// asks the nodes themselves, each 10 ms: the Sentinels name the new one later.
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
		if v, _ := n.Do("ROLE"); !strings.HasPrefix(text(v), "[master ") { // no answer, no primary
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

// Failover makes the Sentinels replace a healthy primary, and returns the new one as AwaitPrimary does.
func (s *Sentinel) Failover() (*Redis, time.Duration) {
	s.tb.Helper()
	old, _ := s.AwaitPrimary(nil)
	await(s.tb, func() error { // refused while another failover ends
		_, err := running(s.Sentinels)[0].Do("SENTINEL", "FAILOVER", PrimaryName)
		return err
	})
	return s.AwaitPrimary(old)
}

// AwaitHealthy waits until all running nodes but one are replicas of that one, in sync, and each running Sentinel names
// it and knows all nodes and Sentinels.
func (s *Sentinel) AwaitHealthy() {
	s.tb.Helper()
	await(s.tb, func() error {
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
