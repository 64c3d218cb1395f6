package jobs_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// EXPIRED says that the server cannot tell whether it had the job, so it settles no earlier send.
func TestExpiredSubmitKeepsTheDoubtOfALostReply(t *testing.T) {
	const garbled = "?\r\n" // fails the connection
	for first, want := range map[string]fdengine.Fate{
		garbled:          fdengine.MaybeExecuted,
		"-UNCERTAIN\r\n": fdengine.MaybeExecuted,
		"-BUSY\r\n":      fdengine.Answered,
		"-EXPIRED\r\n":   fdengine.Answered,
	} {
		var submits atomic.Int64
		addr := fakeNode(t, func(q wire.Request) []byte {
			if _, ok := q.(wire.Submit); !ok {
				return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
			}
			if submits.Add(1) == 1 {
				return []byte(first)
			}
			return []byte("-EXPIRED\r\n")
		})

		_, err := connect(t, jobs.Options{Addrs: []string{addr}}).Submit(t.Context(), jobs.Job{Queue: "q"})
		require.Equal(t, want, fdengine.FateOf(err), "%q: %v", first, err)
		require.ErrorIs(t, err, jobs.ErrExpired)
		require.ErrorAs(t, err, new(*jobs.Refusal))
	}
}

// expiresUnnoticed is a context whose deadline does not interrupt a request, and so falls between two.
type expiresUnnoticed struct {
	context.Context
	expired *atomic.Bool
}

func (e expiresUnnoticed) Err() error {
	if e.expired.Load() {
		return context.DeadlineExceeded
	}
	return nil
}

func TestBulkChangeIsUnsentOnlyIfItChangedNothing(t *testing.T) {
	var expired atomic.Bool
	addr := fakeNode(t, func(q wire.Request) []byte {
		if _, ok := q.(wire.Bulk); !ok {
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		}
		expired.Store(true)
		return wire.AppendProgress(nil, wire.Progress{Changed: 1000, Next: 1000, Last: 3000})
	})
	c := connect(t, jobs.Options{Addrs: []string{addr}})
	ctx := expiresUnnoticed{t.Context(), &expired}

	changed, err := c.CancelAll(ctx, jobs.Filter{Queue: "q"})
	require.Equal(t, 1000, changed)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	require.NotErrorIs(t, err, fdengine.ErrNotSent)

	changed, err = c.RetryAll(ctx, jobs.Filter{Queue: "q"})
	require.Zero(t, changed)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
}
