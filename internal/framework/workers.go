package framework

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/redis"
)

// workers is what a server shows about the workers of a framework.
type workers struct {
	queues   []string // some of the queues that have workers; the queue in question is among them if it has any
	settings string   // the framework's further settings that must match, after a comma each
	caveat   string   // a sentence on workers that cannot be seen, after a space
	mismatch string   // the reason why the queue's known workers would miss its jobs
}

// maxShownQueues is how many queues with workers a warning names.
const maxShownQueues = 10

// WorkerWarning returns a warning if the server knows no worker that would read the jobs of q, and
// otherwise "". It only reads, and uses no SCAN.
//
// It can be wrong either way, so users should check a trial job. It warns needlessly if a Celery
// queue has an unusual exchange, and stays silent if stopped workers have left their keys.
//
// jobsub skips this check if the Redis user may not read the framework's keys.
func (q *Queue) WorkerWarning(ctx context.Context, c *redis.Client) (string, error) {
	w, err := q.format.findWorkers(ctx, c)
	if err != nil || slices.Contains(w.queues, q.Name) {
		return w.mismatch, err
	}
	text := fmt.Sprintf("no worker is known for the queue %q, so its jobs may wait unread. "+
		"Check that the workers are running, and compare the server, the database number%s and the queue's name with theirs.%s", q.Name, w.settings, w.caveat)
	others := slices.Compact(slices.Sorted(slices.Values(w.queues)))
	if len(others) == 0 {
		return text, nil
	}
	for i, name := range others {
		others[i] = fmt.Sprintf("%.60q", name)
	}
	if len(others) > maxShownQueues {
		others = append(others[:maxShownQueues], "...")
	}
	return text + " Queues with workers: " + strings.Join(others, ", "), nil
}

// queuesOfProcesses returns the queues that the given worker processes read, until it has found the wanted
// one. read queues the command for a process's record, and parse returns the queues in such a record.
func queuesOfProcesses(ctx context.Context, c *redis.Client, wanted string, processes []string,
	read func(p *redis.Pipeline, process string) *redis.Result[string], parse func(record string) []string,
) (queues []string, _ error) {
	for some := range slices.Chunk(processes, 256) {
		p, records := c.Pipeline(), make([]*redis.Result[string], len(some))
		for i, process := range some {
			records[i] = read(p, process)
		}
		_ = p.Exec(ctx) // each result has its error
		var failed error
		for _, record := range records {
			if record.Err() == nil {
				queues = append(queues, parse(record.Val())...)
			} else if record.Err() != redis.Nil { // the record of a dead process expires before its name is removed
				failed = cmp.Or(failed, record.Err())
			}
		}
		if failed != nil || slices.Contains(queues, wanted) {
			return queues, failed
		}
	}
	return queues, nil
}
