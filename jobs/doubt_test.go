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

// expiresAfterAReply is a context whose deadline falls between two requests of a client.
type expiresAfterAReply struct {
	context.Context
	client   *jobs.Client
	answered uint64
}

func (e expiresAfterAReply) Err() error {
	if e.client.Engine().Stats().Answered > e.answered {
		return context.DeadlineExceeded
	}
	return nil
}

func TestBulkChangeIsUnsentOnlyIfItChangedNothing(t *testing.T) {
	_, c := single(t)
	many := make([]jobs.Job, 1500)
	for i := range many {
		many[i].Queue = "q"
	}
	submit(t, c, many...)

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	changed, err := c.CancelAll(canceled, jobs.Filter{Queue: "q"})
	require.Zero(t, changed)
	require.ErrorIs(t, err, fdengine.ErrNotSent)

	changed, err = c.CancelAll(expiresAfterAReply{t.Context(), c, c.Engine().Stats().Answered}, jobs.Filter{Queue: "q"})
	require.NotZero(t, changed)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	require.NotErrorIs(t, err, fdengine.ErrNotSent)
}
