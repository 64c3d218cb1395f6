package target

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// This file looks for dangers that no reply to a job would show: a queue without workers, and a server
// that evicts. The checks never fail a run, and are silent if the user may not read.

// checkTimeout limits each of those checks.
const checkTimeout = 3 * time.Second

// startChecks passes the warnings about t to o.Warn. They run beside the rest of its set-up, until the
// returned function has waited for them. routed is closed once t.reader has sent a command with the key of t,
// after which a cluster's client knows the master of that key.
func (t *server) startChecks(ctx context.Context, o Options, routed <-chan struct{}) (wait func()) {
	if o.Warn == nil {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	var evicts, unread string
	var running sync.WaitGroup
	running.Go(func() {
		if isCluster := t.reader.Engine() == nil; isCluster {
			<-routed
		}
		evicts = t.checkPolicy(ctx)
		if t.memory.evictsOnlyExpiring() && o.idempotent() && o.Evidence == nil { // for mayHaveSparedJobs
			t.memory.flushes = t.readFlushes(ctx)
		}
	})
	if t.task != nil && !o.Verify { // --verify needs stopped workers
		running.Go(func() { unread, _ = t.task.Queue.WorkerWarning(ctx, t.reader) })
	}
	return func() {
		running.Wait()
		cancel()
		for _, text := range []string{evicts, unread} {
			if text != "" {
				o.Warn(t.name + ": warning: " + text)
			}
		}
	}
}

// memoryInfo is what INFO shows about evictions.
type memoryInfo struct {
	known         bool // the server has given the figures
	refused       bool // it has answered with an error instead
	runID, policy string
	limited       bool // maxmemory is set, or not shown
	evicted       int64
	flushes       string // set by readFlushes
}

// canEvictQueue reports whether the server may evict a key without a TTL.
func (m memoryInfo) canEvictQueue() bool { return m.limited && strings.HasPrefix(m.policy, "allkeys-") }

// evictsOnlyExpiring reports whether the server may evict keys, but only those with a TTL.
func (m memoryInfo) evictsOnlyExpiring() bool {
	return m.limited && strings.HasPrefix(m.policy, "volatile-")
}

// readInfo returns the reply to INFO from the primary of the key.
func (t *server) readInfo(ctx context.Context, info *redis.Cmd) (text string, _ error) {
	info.WithClass(fdengine.NoRetry) // some proxies answer it by disconnecting
	if err := t.reader.MasterOf(t.slotKey).Do(ctx, info); err != nil {
		return "", err
	}
	text, _ = info.Text()
	return text, nil
}

// readFlushes returns the server's statistics of the commands that empty a database. Each use changes them.
func (t *server) readFlushes(ctx context.Context) string {
	text, _ := t.readInfo(ctx, redis.Build("INFO").Arg("commandstats"))
	var counts []string
	for line := range strings.Lines(text) {
		name, _, _ := strings.Cut(line, ":")
		if name == "cmdstat_flushall" || name == "cmdstat_flushdb" || name == "cmdstat_swapdb" {
			calls, _, _ := strings.Cut(line, ",")
			counts = append(counts, calls)
		}
	}
	slices.Sort(counts)
	return strings.Join(counts, " ")
}

// readMemoryInfo returns the zero value if the server does not answer at all.
func (t *server) readMemoryInfo(ctx context.Context) (m memoryInfo) {
	text, err := t.readInfo(ctx, redis.Build("INFO"))
	if err != nil {
		return memoryInfo{refused: fdengine.FateOf(err) == fdengine.Answered}
	}

	m.known, m.limited = true, true
	for line := range strings.Lines(text) {
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), ":"); name {
		case "run_id":
			m.runID = value
		case "maxmemory_policy":
			m.policy = value
		case "maxmemory":
			m.limited = value != "0"
		case "evicted_keys":
			m.evicted, _ = strconv.ParseInt(value, 10, 64)
		}
	}
	return m
}

// checkPolicy returns a warning if the server can evict the queue.
func (t *server) checkPolicy(ctx context.Context) string {
	t.memory = t.readMemoryInfo(ctx)
	if !t.memory.canEvictQueue() {
		return ""
	}
	return fmt.Sprintf("the server's maxmemory-policy is %.40s, so when it is full it can evict the whole queue without an error; "+
		"set the policy to noeviction, or keep the queue short and the server below its maxmemory", t.memory.policy)
}

// checkEvictions returns a warning if a server that can evict the queue has evicted keys since checkPolicy.
func (t *server) checkEvictions(ctx context.Context) string {
	if !t.memory.canEvictQueue() {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
	defer cancel()
	now := t.readMemoryInfo(ctx)
	t.unchecked = t.unchecked || !now.known
	evicted := now.evicted
	if now.runID == t.memory.runID && evicted >= t.memory.evicted { // otherwise the count has started again
		evicted -= t.memory.evicted
	}
	if evicted == 0 {
		return ""
	}
	return fmt.Sprintf("warning: the server evicted %d keys during this run, under the policy %.40s; "+
		"if the queue was among them, acknowledged jobs are missing, so compare what the workers have run with the input", evicted, t.memory.policy)
}

// mayHaveSparedJobs reports whether an eviction that takes only keys with a TTL can explain a vanished
// key. The counters have a TTL, and the jobs do not. Without INFO, the only evidence is that the
// connection has lasted, which rules out a restart and a failover.
func (t *server) mayHaveSparedJobs(ctx context.Context) bool {
	before := t.memory
	if before.refused {
		return t.sessions > 0 && t.countSessions() == t.sessions
	}
	if !before.evictsOnlyExpiring() {
		return false
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
	defer cancel()
	now := t.readMemoryInfo(ctx)
	sameServer := now.runID == before.runID && !now.canEvictQueue()
	return sameServer && now.evicted > before.evicted && t.readFlushes(ctx) == before.flushes
}

// countSessions returns how many connections the client has made to the primary of the key.
func (t *server) countSessions() uint64 {
	return t.client.MasterOf(t.slotKey).Engine().Stats().Sessions
}
