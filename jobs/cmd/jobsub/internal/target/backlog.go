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

// Backlog implements submit.Target. It leaves out parked jobs, which could hold a load up for days.
func (t *server) Backlog(ctx context.Context) (int64, error) {
	counts := t.counts((*framework.Queue).Backlog)
	var parked []framework.Count
	if t.task != nil {
		parked = t.task.Queue.Parked(time.Now())
	}

	sums, err := framework.Sums(t.counter(ctx), counts, parked)
	if err != nil {
		counts = append(counts, parked...)
		return 0, fmt.Errorf("%s: %w", t.name, t.lacks(err, distinct(counts, 0)+" with the key "+distinct(counts, 1)))
	}
	return max(0, sums[0]-sums[1]), nil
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
