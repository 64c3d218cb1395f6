package testserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"
)

// awaitTimeout bounds await. It only detects hangs and is not a performance requirement.
const awaitTimeout = 30 * time.Second

// await calls ask every 10 ms until it returns nil, and fails the test after awaitTimeout.
func await(tb testing.TB, ask func() error) {
	tb.Helper()
	awaitEvery(tb, 10*time.Millisecond, ask)
}

// settlePoll is the interval for waits that take seconds and are not timed. Each poll dials every
// node, which at 10 ms would be most of the CPU time of a test with a cluster.
const settlePoll = 100 * time.Millisecond

func awaitEvery(tb testing.TB, interval time.Duration, ask func() error) {
	tb.Helper()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	err := errors.New("not asked")
	for end := time.Now().Add(awaitTimeout); time.Now().Before(end); <-tick.C {
		if err = ask(); err == nil {
			return
		}
	}
	tb.Fatalf("not in %v: %v", awaitTimeout, err)
}

// inSync returns nil if n is a replica connected to its master, or a master whose replicas have all
// its writes.
func inSync(n *Redis) error {
	v, err := n.Do("ROLE")
	if err != nil {
		return err
	}
	role := v.([]any)
	if role[0] == "slave" && role[3] != "connected" {
		return fmt.Errorf("%s is not in sync: %v", n.Addr(), role)
	}
	if role[0] == "master" {
		return n.Replicated(len(role[2].([]any)))
	}
	return nil
}

// Replicated returns nil once the given number of replicas have all earlier writes to r. It sends a
// PING first, because WAIT as the first command on a connection does not wait for any write.
func (r *Redis) Replicated(replicas int) error {
	w, err := r.dial(context.Background(), r.Addr())
	if err != nil {
		return err
	}
	defer w.Close()
	if _, err := w.Do("PING"); err != nil {
		return err
	}
	v, err := w.Do("WAIT", strconv.Itoa(replicas), "5000")
	if err != nil {
		return fmt.Errorf("%s: WAIT: %w", r.Addr(), err)
	}
	if n, _ := strconv.Atoi(text(v)); n < replicas {
		return fmt.Errorf("%s: %s of %d replicas have every write", r.Addr(), text(v), replicas)
	}
	return nil
}

func running(nodes []*Redis) []*Redis {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *Redis) bool { return n.cmd == nil || n.paused })
}

func addrs(nodes []*Redis) []string {
	var list []string
	for _, n := range nodes {
		list = append(list, n.Addr())
	}
	return list
}
