package target

import (
	"fmt"
	"sync"

	"github.com/fdengine/fullduplex/jobs"
)

// deadIDs counts the duplicates whose existing job is canceled or has failed. The server
// acknowledges them like any duplicate, but they will not run.
type deadIDs struct {
	mu               sync.Mutex
	canceled, failed int
	examples         []string
}

const maxExamples = 5

func (d *deadIDs) add(s *jobs.Submission) {
	if !s.Existed || s.State != jobs.Canceled && s.State != jobs.Failed {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.State == jobs.Canceled {
		d.canceled++
	} else {
		d.failed++
	}
	if len(d.examples) < maxExamples {
		d.examples = append(d.examples, s.ID)
	}
}

func (d *deadIDs) warning() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.canceled+d.failed == 0 {
		return ""
	}
	return fmt.Sprintf("canceled=%d failed=%d: these ids belong to jobs that have ended and will not run, such as %q; --replace submits them again",
		d.canceled, d.failed, d.examples)
}
