package submit_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// idleQueue is a target without workers.
type idleQueue struct {
	submit.Direct
	waiting int64
}

func (q *idleQueue) Traits(submit.Job) submit.Traits        { return submit.Traits{} }
func (q *idleQueue) Shutdown(context.Context) error         { return nil }
func (q *idleQueue) Backlog(context.Context) (int64, error) { return q.waiting, nil }

func (q *idleQueue) Submit(_ context.Context, _ submit.Job, t *submit.Ticket, done submit.Done) error {
	q.waiting++
	done.Done(t, nil)
	return nil
}

func TestPacedRunStopsNearItsBacklogWithoutAJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r, err := submit.New(submit.Options{Rate: 50, MaxBacklog: new(int64(5))})
		require.NoError(t, err)
		var q idleQueue
		_, err = r.Run(ctx, strings.NewReader(strings.Repeat("job\n", 1000)), &q)
		require.ErrorIs(t, err, submit.ErrInterrupted)
		require.EqualValues(t, 10, q.waiting, "the limit, and the jobs of a tenth of a second")
	})
}
