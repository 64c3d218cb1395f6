package streamworker

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"
)

// history is what the test added, what the handlers wrote and what the server holds for one job.
type history struct {
	kind             string
	starts, finishes int
	letters          int
}

// audit completes the histories, and checks that each job is finished or dead.
func (r *run) audit() {
	t := r.t
	ledger, err := os.ReadFile(r.ledger.Name())
	require.NoError(t, err)
	for line := range strings.Lines(string(ledger)) {
		var event, id string
		var delivery int
		_, err := fmt.Sscan(line, &event, &id, &delivery)
		require.NoError(t, err, line)
		require.LessOrEqual(t, delivery, tries, line)
		if event == "start" {
			r.jobs[id].starts++
		} else {
			r.jobs[id].finishes++
		}
	}
	letters, err := r.primary.Do("XRANGE", deadStream, "-", "+")
	require.NoError(t, err)
	for _, letter := range letters.([]any) {
		fields := map[string]string{}
		for pair := range slices.Chunk(letter.([]any)[1].([]any), 2) {
			fields[pair[0].(string)] = pair[1].(string)
		}
		job := r.jobs[fields["dead.id"]]
		job.letters++
		require.Equal(t, job.kind, fields["kind"])
		if job.kind == healthy || job.kind == flaky {
			require.Regexp(t, "^not run|^trimmed", fields["dead.error"], "only faults can spend the tries of %v", fields)
		}
	}
	var starts, finished, repeated int
	for id, job := range r.jobs {
		require.Positive(t, job.finishes+job.letters, "job %s is neither finished nor dead: %+v", id, job)
		require.LessOrEqual(t, job.letters, 1, "job %s: %+v", id, job)
		starts += job.starts
		finished += min(job.finishes, 1)
		repeated += max(job.finishes-1, 0)
	}
	t.Logf("jobs=%d starts=%d finished=%d repeated=%d dead=%d", len(r.jobs), starts, finished, repeated, len(letters.([]any)))
}
