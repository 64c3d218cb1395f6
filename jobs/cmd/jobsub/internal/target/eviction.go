package target

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/redis"
)

// A producer refuses a server that can evict its queue. This file covers what that leaves open: a run
// without a producer, and a queue that gets a TTL and is evicted between two batches.

// evictable returns the refusal of a server that may evict the queue.
func evictable(e lanetrace.Evictable) error {
	e.Option = "pass --allow-eviction to accept that risk"
	return &e
}

// readInfo returns the reply to INFO, or "" unless the primary of the key answers.
func (t *server) readInfo(ctx context.Context, section string) string {
	cmd := redis.Build("INFO").WithClass(fdengine.NoRetry) // some proxies answer it by disconnecting
	if section != "" {
		cmd.Arg(section)
	}
	_ = t.reader.MasterOf(t.slotKey).Do(ctx, cmd)
	text, _ := cmd.Text()
	return text
}

// info is the fields of a reply to INFO.
type info map[string]string

func fieldsOf(text string) info {
	fields := info{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

// takesJobs matches the statistics of the commands with which a worker can take jobs from a queue.
var takesJobs = regexp.MustCompile(`^cmdstat_.*(pop|move|lrem|zrem|lrange|xrange|xread|rename)`)

// readTakes returns statistics that change whenever a worker takes a job.
func (t *server) readTakes(ctx context.Context) info {
	stats := fieldsOf(t.readInfo(ctx, "commandstats"))
	maps.DeleteFunc(stats, func(name, _ string) bool { return !takesJobs.MatchString(name) })
	return stats
}

// volatileStart describes a server under a volatile- policy before the first job of the run.
type volatileStart struct {
	info, takes info
	waiting     int64
}

// checkPolicy returns an error if a run without a producer must not begin. For another run it prepares
// checkEviction.
func (t *server) checkPolicy(ctx context.Context, plain bool) error {
	now := t.readInfo(ctx, "")
	policy := lanetrace.PolicyOf(now)
	if plain {
		if refusal := policy.Refusal(func() bool { return t.queueExpires(ctx) }); refusal != nil {
			return evictable(*refusal)
		}
	}
	if plain || policy != lanetrace.Volatile {
		return nil
	}

	takes := t.readTakes(ctx)
	if waiting, err := t.countWaiting(ctx); err == nil {
		t.volatile = &volatileStart{fieldsOf(now), takes, waiting}
	}
	return nil
}

func (t *server) queueExpires(ctx context.Context) bool {
	var groups [][]framework.Count
	for _, key := range append(t.set.usedSiblings(), t.key) {
		groups = append(groups, []framework.Count{{"PTTL", key}})
	}
	ttls, err := framework.Sums(t.counter(ctx), groups...)
	return err == nil && slices.Max(ttls) >= 0
}

func (t *server) countWaiting(ctx context.Context) (int64, error) {
	if t.list || t.task != nil {
		return t.sum(ctx, append(t.counts((*framework.Queue).Position), lengthsOf(t.set.usedSiblings())...))
	}
	return t.sum(ctx, lengthsOf([]string{t.key}))
}

func lengthsOf(streams []string) (counts []framework.Count) {
	for _, key := range streams {
		counts = append(counts, framework.Count{"XLEN", key})
	}
	return counts
}

// mayBeEvicted reports whether the queue lacks jobs after the server has evicted keys, and either has a
// TTL, or no worker can have taken them. An evicted queue takes its TTL with it.
func (t *server) mayBeEvicted(ctx context.Context, start *volatileStart) bool {
	now := fieldsOf(t.readInfo(ctx, ""))
	if now["run_id"] != start.info["run_id"] || now["evicted_keys"] == start.info["evicted_keys"] {
		return false
	}
	waiting, err := t.countWaiting(ctx)
	if err != nil || waiting >= start.waiting+t.ordered.appended() {
		return false
	}

	noWorker := start.info["blocked_clients"] == "0" && maps.Equal(t.readTakes(ctx), start.takes)
	return noWorker || t.queueExpires(ctx)
}

// checkEviction returns a *submit.LossError with all acknowledged lines if the queue may have been evicted.
func (t *server) checkEviction(ctx context.Context) error {
	if t.volatile == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if !t.mayBeEvicted(ctx, t.volatile) {
		return nil
	}

	loss := &submit.LossError{Target: t.name, Cause: "probably by evicting the queue, which it can do once that has a TTL " +
		"(it may have kept their ids, and then drops the jobs as known until you delete those)"}
	if t.evidence == nil {
		loss.Lines = t.ordered.ackedLines()
		if loss.Lines.Count() == 0 {
			return nil
		}
		return loss
	}

	gaps := map[string][]lanetrace.Gap{}
	for _, c := range t.counters() {
		if c.Status != state.Checked {
			gaps[c.Key] = []lanetrace.Gap{{To: state.NoEnd}}
		}
	}
	var err error
	if loss.Lines, _, err = t.evidence.LinesIn(gaps); err != nil {
		return err
	}
	return errors.Join(t.evidence.Hold(loss.Lines), revoke(t.evidence, loss))
}
