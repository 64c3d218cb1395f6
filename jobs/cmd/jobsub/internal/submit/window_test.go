package submit_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// buffering is a target that asks for a larger window, and copies each job to a buffer in its ticket. It
// settles its jobs whenever that window is full.
type buffering struct {
	fake
	window    int
	open      []*submit.Ticket
	allocated int // number of buffers allocated
}

func (b *buffering) WantedWindow() int { return b.window }

func (b *buffering) Submit(_ context.Context, j submit.Job, t *submit.Ticket, done submit.Done) error {
	buffer, _ := t.Carrier.([]byte)
	if buffer == nil {
		b.allocated++
	}
	t.Carrier = append(buffer[:0], j.Payload...)
	b.open = append(b.open, t)
	if len(b.open) == b.window {
		for _, t := range b.open {
			done.Done(t, nil)
		}
		b.open = nil
	}
	return nil
}

func TestTheTicketsOfAGrownWindowKeepOnlySmallBuffers(t *testing.T) {
	const window, grown = 8, 128
	for name, c := range map[string]struct{ size, wantAllocated int }{
		"small jobs": {100, grown},
		"large jobs": {12_000, 2 * grown},
	} {
		r, err := submit.New(submit.Options{Window: window})
		require.NoError(t, err)
		to := &buffering{window: grown}
		in := strings.Repeat(strings.Repeat("x", c.size)+"\n", 2*grown)
		a, err := r.Run(t.Context(), strings.NewReader(in), to)
		require.NoError(t, err, name)
		require.EqualValues(t, 2*grown, a.Answered, name)
		require.Equal(t, c.wantAllocated, to.allocated, name)
	}
}
