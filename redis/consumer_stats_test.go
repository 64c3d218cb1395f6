package redis

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

func TestConsumerCountsEachJobOnce(t *testing.T) {
	s, client := withJobs(t, 6)
	c := consume(t, client, "me", batchOf(10))
	var jobs []*Job
	for range 4 {
		jobs = append(jobs, reserveJob(t, c))
	}
	canceled, cancel := context.WithCancel(bg)
	cancel()
	for _, call := range []func(*Job, context.Context) error{(*Job).Ack, (*Job).Delete, (*Job).Release, (*Job).Touch} {
		require.ErrorIs(t, call(jobs[0], canceled), fdengine.ErrNotSent)
	}
	require.Equal(t, ConsumerStats{Delivered: 4}, c.Stats())

	for range 2 {
		require.NoError(t, errors.Join(jobs[0].Ack(bg), jobs[1].Delete(bg), jobs[2].Delete(bg), jobs[3].Release(bg)))
	}
	for _, job := range jobs {
		require.ErrorIs(t, job.Touch(bg), ErrReservationLost)
	}
	require.ErrorIs(t, jobs[1].Release(bg), ErrReservationLost)
	require.NoError(t, c.Close())
	require.Equal(t, ConsumerStats{Delivered: 4, Acked: 1, Deleted: 2, Released: 1}, c.Stats())
	require.Equal(t, c.Stats(), client.Stats().Consumers)
	require.Equal(t, 4, s.Int("XLEN", "jobs"))
}

func TestConsumerCountsLostReservations(t *testing.T) {
	s, client := withJobs(t, 2)
	slow := consume(t, client, "slow", batchOf(1))
	other := consume(t, struct{ *Client }{client}, "other", batchOf(1))
	touched, released := reserveJob(t, slow), reserveJob(t, slow)
	expireJob(s, "slow", touched)
	expireJob(s, "slow", released)
	reserveJob(t, other)
	reserveJob(t, other)

	canceled, cancel := context.WithCancel(bg)
	cancel()
	require.ErrorIs(t, touched.Ack(canceled), fdengine.ErrNotSent)
	for range 2 {
		require.ErrorIs(t, touched.Touch(bg), ErrReservationLost)
		require.ErrorIs(t, released.Release(bg), ErrReservationLost)
	}
	require.Equal(t, ConsumerStats{Delivered: 2, ReservationsLost: 2}, slow.Stats())
	require.Equal(t, ConsumerStats{Delivered: 2, Redelivered: 2}, other.Stats())
	require.Equal(t, ConsumerStats{Delivered: 4, Redelivered: 2, ReservationsLost: 2}, client.Stats().Consumers)
}

// forwardingClient is a test double that embeds a nil Client. It calls afterTx after each transaction.
type forwardingClient struct {
	*Client
	to      *Client
	afterTx func()
}

func (f forwardingClient) Blocking(ctx context.Context, cmd *Cmd) error {
	return f.to.Blocking(ctx, cmd)
}

func (f forwardingClient) Do(ctx context.Context, cmd fdengine.Command) error {
	if _, ok := cmd.(*Tx); ok {
		defer f.afterTx()
	}
	return f.to.Do(ctx, cmd)
}

// A worker's heartbeat may call Touch after the server has run Delete, but before Delete returns.
func TestTouchDuringDeleteIsNoLostReservation(t *testing.T) {
	_, client := withJobs(t, 1)
	var job *Job
	var touched error
	c := consume(t, forwardingClient{to: client, afterTx: func() { touched = job.Touch(bg) }}, "me", batchOf(1))
	job = reserveJob(t, c)
	require.NoError(t, job.Delete(bg))
	require.ErrorIs(t, touched, ErrReservationLost)
	require.Equal(t, ConsumerStats{Delivered: 1, Deleted: 1}, c.Stats())
}
