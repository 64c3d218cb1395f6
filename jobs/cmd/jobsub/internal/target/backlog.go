package target

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/redis"
)

// HasBacklog reports whether all the targets can count their waiting jobs: lists, and the queues of
// frameworks.
func HasBacklog(specs []string) bool {
	for _, text := range specs {
		if s, _, err := parseSpec(text); err == nil && !s.list && s.task == nil {
			return false
		}
	}
	return true
}

// counts returns the commands that count the waiting jobs of t. ofQueue selects them for a framework.
func (t *server) counts(ofQueue func(*framework.Queue) []framework.Count) []framework.Count {
	if t.task != nil {
		return ofQueue(t.task.Queue)
	}
	return []framework.Count{{"LLEN", t.key}}
}

// sum runs counts in one round trip, and adds their replies.
func (t *server) sum(ctx context.Context, counts []framework.Count) (int64, error) {
	return framework.Sum(counts, t.counter(ctx))
}

// counter returns the function that sends the command of a count.
func (t *server) counter(ctx context.Context) func(*redis.Cmd) error {
	return func(cmd *redis.Cmd) error { return t.reader.Do(ctx, retrying{cmd}) }
}

// Backlog implements submit.Target.
func (t *server) Backlog(ctx context.Context) (int64, error) {
	if t.hasManyQueues() {
		return t.backlogOfSet(ctx)
	}

	var parked []framework.Count
	if t.task != nil {
		parked = t.task.Queue.Parked(time.Now())
	}
	waiting, _, err := t.backlogOf(ctx, t.counts((*framework.Queue).Backlog), parked)
	return waiting, err
}

// backlogOf returns the sum of counts as all. waiting leaves out parked jobs, which could hold a load up for days.
func (t *server) backlogOf(ctx context.Context, counts, parked []framework.Count) (waiting, all int64, _ error) {
	groups := slices.AppendSeq([][]framework.Count{counts}, slices.Chunk(parked, 1))
	sums, err := framework.Sums(t.counter(ctx), groups...)
	if err != nil {
		counts = slices.Concat(counts, parked)
		return 0, 0, fmt.Errorf("%s: %w", t.name, t.lacks(err, distinct(counts, 0)+" with the key "+distinct(counts, 1)))
	}

	all = sums[0]
	return max(0, all-slices.Max(append(sums[1:], 0))), all, nil
}

// distinct lists the different words that counts have at a position.
func distinct(counts []framework.Count, position int) string {
	var words []string
	for _, count := range counts {
		if !slices.Contains(words, count[position]) {
			words = append(words, count[position])
		}
	}
	return strings.Join(words, " and ")
}

// Backlog implements submit.Target.
func (s *spread) Backlog(ctx context.Context) (longest int64, _ error) {
	for _, t := range s.ts {
		n, err := t.Backlog(ctx)
		if err != nil {
			return 0, err
		}
		longest = max(longest, n)
	}
	return longest, nil
}
