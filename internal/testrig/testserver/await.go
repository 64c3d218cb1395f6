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

// Replicated returns nil once the given number of replicas have all earlier writes to r. It fails after
// 5 s. It compares offsets, because on newer servers WAIT covers only the writes of its own connection.
func (r *Redis) Replicated(replicas int) error {
	w, err := r.dial(context.Background(), r.Addr())
	if err != nil {
		return err
	}
	defer w.Close()
	written, acked, err := offsets(w)
	for end := time.Now().Add(5 * time.Second); err == nil; {
		current := len(slices.DeleteFunc(acked, func(offset int64) bool { return offset < written }))
		if current >= replicas {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("%s: %d of %d replicas have every write", r.Addr(), current, replicas)
		}
		_, err = w.Do("WAIT", "1000", "10") // a WAIT that blocks asks the replicas for their offsets
		if err == nil {
			_, acked, err = offsets(w)
		}
	}
	return fmt.Errorf("%s: %w", r.Addr(), err)
}

// offsets returns the replication offset of a primary, and those of its online replicas.
func offsets(w *Witness) (written int64, acked []int64, err error) {
	v, err := w.Do("ROLE")
	if err != nil {
		return 0, nil, err
	}
	role := v.([]any)
	if role[0] != "master" {
		return 0, nil, errors.New("not a primary")
	}
	for _, replica := range role[2].([]any) {
		offset, _ := strconv.ParseInt(text(replica.([]any)[2]), 10, 64)
		acked = append(acked, offset)
	}
	return role[1].(int64), acked, nil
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
