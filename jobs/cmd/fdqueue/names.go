package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/redis"
)

// errUnknown is the class of errors about a set or a queue that does not exist.
var errUnknown = errors.New("check the name")

func noQueuesIn(set string) error {
	return fmt.Errorf("the set %q has no queues in this database: %w", set, errUnknown)
}

// queueNames returns the sorted names of the set's queues. It fails if there is none, or if one of the wanted ones is missing.
func queueNames(ctx context.Context, w redis.QueueWorker, wanted ...string) (names []string, _ error) {
	for name, err := range w.Queues(ctx) {
		if err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		return nil, noQueuesIn(w.Set)
	}

	var missing []error
	for _, name := range wanted {
		if _, found := slices.BinarySearch(names, name); !found {
			missing = append(missing, fmt.Errorf("the set %q has no queue %.60q: %w%s", w.Set, name, errUnknown, suggest(name, names)))
		}
	}
	return names, errors.Join(missing...)
}

// suggest returns the end of a message that names a queue like the wanted one, or "".
func suggest(wanted string, names []string) string {
	wanted = strings.ToLower(strings.TrimSpace(wanted))
	i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(strings.TrimSpace(name), wanted) })
	if i < 0 {
		i = slices.IndexFunc(names, func(name string) bool { return text.IsTypo(strings.ToLower(name), wanted) })
	}
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("; did you mean %q?", names[i])
}

// searched returns the queues in which to look for an id.
func (s *session) searched(ctx context.Context) ([]string, error) {
	all, err := queueNames(ctx, s.worker, s.chosen()...)
	if s.queue != "" {
		return s.chosen(), err
	}
	return all, err
}

// count counts the jobs of the named queues, which must exist, or of all. An error of one queue is in its count.
func (s *session) count(ctx context.Context, names []string) ([]setadmin.Count, error) {
	if len(names) == 0 {
		counts, err := setadmin.CountAll(ctx, s.worker)
		if err == nil && len(counts) == 0 {
			err = noQueuesIn(s.set)
		}
		return counts, err
	}

	if _, err := queueNames(ctx, s.worker, names...); err != nil {
		return nil, err
	}
	counts := make([]setadmin.Count, len(names))
	for i, name := range names {
		counts[i] = setadmin.CountOne(ctx, s.worker, name)
	}
	return counts, nil
}
