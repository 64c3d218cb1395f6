package target

import (
	"fmt"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// IDs selects which jobs a Redis or jobd target deduplicates by id. Such a job is added once,
// however often it is sent, while the target keeps its id. Sidekiq and Celery keep no ids.
type IDs uint8

const (
	IDsAuto   IDs = iota // deduplicate jobs that have an id in the input
	IDsAlways            // also deduplicate jobs whose id was generated from the file name and line
	IDsNever
)

// ParseIDs parses "auto", "always" or "never".
func ParseIDs(s string) (IDs, error) {
	for i, name := range []string{"auto", "always", "never"} {
		if s == name {
			return IDs(i), nil
		}
	}
	return 0, fmt.Errorf("ids %q: want auto, always or never", s)
}

func (i IDs) deduplicates(job submit.Job) bool {
	return i == IDsAlways || i == IDsAuto && job.Own
}

// retries is a value of Options.Retries: 0 selects the default, and a negative value disables
// resending.
type retries int

// onceRetries is the default number of resends for a job that the target deduplicates.
const onceRetries = 16

// of returns how many times a job that may have been stored can be resent. once means that the
// target deduplicates the job.
func (r retries) of(once bool) int {
	if r == 0 && once {
		return onceRetries
	}
	return max(0, int(r))
}
