package submit_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// lossy is a fake whose Shutdown returns err joined with the error of its context.
type lossy struct {
	fake
	err error
}

func (l *lossy) Shutdown(ctx context.Context) error {
	return errors.Join(l.fake.Shutdown(ctx), ctx.Err(), l.err)
}

func lossOf(first, last int64) error {
	e := &submit.LossError{Target: "t"}
	e.Lines.Add(first, last)
	return e
}

// Run records the lost lines of every target, even if it is interrupted. Lines that earlier runs
// acknowledged stay acknowledged.
func TestRunRecordsEveryLoss(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	run := func(ctx context.Context, lines int, to submit.Target) (submit.Account, error) {
		j, err := state.Open(path)
		require.NoError(t, err)
		defer func() { require.NoError(t, j.Close()) }()
		require.NoError(t, j.Start(state.Origin{Settings: map[string]string{}}))
		r, err := submit.New(submit.Options{Journal: j, Past: j.Past(), Drain: -1})
		require.NoError(t, err)
		return r.Run(ctx, strings.NewReader(strings.Repeat("job\n", lines)), to)
	}
	_, err := run(t.Context(), 2, new(fake))
	require.NoError(t, err)

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	to := &lossy{err: errors.Join(lossOf(7, 8), fmt.Errorf("wrapped: %w", errors.Join(lossOf(1, 4))))}
	to.answer = func(c call) error {
		if c.line < 10 {
			return nil
		}
		interrupt()
		return errOpen
	}
	a, err := run(ctx, 10, to)
	require.ErrorIs(t, err, submit.ErrUnanswered)
	require.ErrorContains(t, err, "lines 7-8")
	require.ErrorContains(t, err, "lines 1-4")
	require.EqualValues(t, 4, *a.Lost)
	require.EqualValues(t, 3, a.Open)
	past, err := state.Load(path)
	require.NoError(t, err)
	require.Equal(t, []state.Range{{First: 1, Last: 2}, {First: 5, Last: 6}, {First: 9, Last: 9}}, past.Acked.Ranges())
}

// A line that was found in the target belongs to an earlier run, so the loss of this run's jobs spares it.
func TestALossSparesTheLinesThatWereFound(t *testing.T) {
	d := newDiary(t)
	_, err := d.run(numbered(2), &fake{answer: func(call) error { return maybe }}, submit.Options{})
	require.NoError(t, err)

	var found state.Set
	found.Add(1, 2)
	a, err := d.runLanded(numbered(4), &lossy{err: lossOf(1, 3)}, submit.Options{}, found)
	require.Error(t, err)
	require.EqualValues(t, 1, *a.Lost)
	require.Equal(t, []state.Range{{First: 1, Last: 2}, {First: 4, Last: 4}}, d.past().Acked.Ranges())
}
