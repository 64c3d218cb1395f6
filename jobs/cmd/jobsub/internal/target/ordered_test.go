package target

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

type doneFunc func(error)

func (f doneFunc) Done(_ *submit.Ticket, err error) { f(err) }

// No batch is sent after a failed batch, even if the callback that reports the failure is delayed.
func TestOrderedSendsNothingAfterAFailedBatch(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "u", "on", ">pw", "~*", "+@all")
	to, err := Open(t.Context(), []string{"redis://u:pw@" + s.Addr() + "?list=l"}, Options{Idempotent: true})
	require.NoError(t, err)
	defer to.Close()
	stats, outcomes := to.(*server).ordered.plain.Stats, make(chan error, 3)
	send := func(payload string, done doneFunc) {
		if err := to.Submit(t.Context(), submit.Job{Payload: []byte(payload)}, new(submit.Ticket), done); err != nil {
			done(err)
		}
	}
	record := func(err error) { outcomes <- err }

	held, release := make(chan struct{}), make(chan struct{}, 1)
	defer close(release)
	send("first", func(err error) { close(held); <-release; record(err) })
	<-held

	s.Text("EVAL", "redis.call('DEL', unpack(redis.call('KEYS', 'l:producer:*'))) return 'OK'", "0")
	s.Text("ACL", "SETUSER", "u", "-set") // without SET, the producer cannot open a new lane
	send("second", record)
	require.Eventually(t, func() bool { return stats().Failed == 1 }, time.Minute, time.Millisecond)
	s.Text("ACL", "SETUSER", "u", "+set")

	time.AfterFunc(20*time.Millisecond, func() { release <- struct{}{} }) // the test must pass with any delay
	send("third", record)
	require.NoError(t, to.Shutdown(t.Context()))
	require.Equal(t, "[first]", s.Text("LRANGE", "l", "0", "-1"))
	require.NoError(t, <-outcomes)
	second, third := <-outcomes, <-outcomes
	require.ErrorIs(t, second, fdengine.ErrUnavailable, "which ends the run")
	require.ErrorContains(t, second, "user u needs permission")
	require.ErrorIs(t, third, errHalted)
	require.Equal(t, carry.NotSent, fdengine.FateOf(third))
}
