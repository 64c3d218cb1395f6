package redis

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// newLoggedRig returns a rig, and a function that returns all that its client has logged so far.
func newLoggedRig(t *testing.T) (r *producerRig, logged func() string) {
	t.Parallel()
	var log lockedBuffer
	o := logTo(&log)
	r = newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, o)
	return r, func() string {
		const mark = "end of the queued lines"
		marks := strings.Count(log.text(), mark)
		o.Engine.Logger.Log(slog.LevelInfo, mark)
		pollUntil(t, func() bool { return strings.Count(log.text(), mark) > marks })
		return log.text()
	}
}

// addOnAnotherLane adds a job, and gives the lane that has sent it to the idle producer as a further one.
func (r *producerRig) addOnAnotherLane() *lane.Lane {
	other := r.form.open(r.t, r.client, ProducerOptions{Lanes: 1})
	require.NoError(r.t, other.add("job"))
	r.awaitIdle()
	r.sender.lanes = append(r.sender.lanes, other.sender.lanes[0])
	return other.sender.lanes[0]
}

// addInDoubt adds a job whose fate remains unknown.
func (r *producerRig) addInDoubt() {
	r.onNextBatch(func(producerRequest) bool {
		r.do("ACL", "SETUSER", "app", "-eval", "-evalsha")
		return true
	})
	requireFate(r.t, fdengine.MaybeExecuted, r.add("in doubt"))
	r.do("ACL", "SETUSER", "app", "+eval", "+evalsha")
}

func TestACheckCountsAndLogsOnlyALoss(t *testing.T) {
	r, logged := newLoggedRig(t)
	require.NoError(t, r.add("job"))
	r.do("CONFIG", "RESETSTAT")
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.Contains(t, r.server.Text("INFO", "commandstats"), "cmdstat_eval:calls=2,", "the check and the deletion")
	require.Zero(t, r.Stats().Losses)
	require.NotContains(t, logged(), "ERROR")

	r.reopen(ProducerOptions{})
	r.loseOneJob()
	require.Equal(t, 1, lostAtShutdown(t, r.Shutdown))
	require.EqualValues(t, 1, r.Stats().Losses)
	require.Contains(t, logged(), "the server has lost acknowledged jobs")
}

func TestALaneThatMayHaveExpiredProvesNoLoss(t *testing.T) {
	r, logged := newLoggedRig(t)
	require.NoError(t, r.add("job"))
	old := r.addOnAnotherLane()
	old.TTL = time.Nanosecond
	r.do("DEL", old.Name)
	r.onNextRelease(func(producerRequest) bool { return true })
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.NotContains(t, logged(), "ERROR")
}

func TestShutdownDeletesALaneThatNeedsNoCheckUnlessItIsInDoubt(t *testing.T) {
	r, _ := newLoggedRig(t)
	r.addInDoubt()
	inDoubt := r.lanes()
	r.addOnAnotherLane().TTL = time.Nanosecond
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.Equal(t, inDoubt, r.lanes())
}

func TestARepeatedCheckCountsALossOnce(t *testing.T) {
	r, logged := newLoggedRig(t)
	r.loseOneJob()
	r.addInDoubt() // so the lane stays
	r.addOnAnotherLane()
	r.onNextRelease(func(w producerRequest) bool { r.deliver(w); return true })
	require.Equal(t, 1, lostAtShutdown(t, r.Shutdown))
	require.NotContains(t, logged(), "cannot check")

	require.Equal(t, 1, lostAtShutdown(t, r.Shutdown))
}

// No check deletes a lane in doubt, so a lost reply does not explain that it is missing.
func TestAResentCheckFindsTheLossOfALaneInDoubt(t *testing.T) {
	r, _ := newLoggedRig(t)
	require.NoError(t, r.add("lost"))
	r.addInDoubt()
	r.do("FLUSHALL")
	r.onNextRelease(func(producerRequest) bool {
		r.onNextRelease(func(producerRequest) bool { return true })
		return true
	})
	require.Equal(t, 1, lostAtShutdown(t, r.Shutdown))
}

func TestACheckAddsToTheLossThatStoppedItsProducer(t *testing.T) {
	r, _ := newLoggedRig(t)
	r.reopen(ProducerOptions{StopOnFailure: true})
	r.loseOneJob()
	require.NoError(t, r.add("proof"))
	r.do("FLUSHALL")
	require.GreaterOrEqual(t, lostAtShutdown(t, r.Shutdown), 3)
}

func TestACheckEndsAlthoughTheServerNeverAnswers(t *testing.T) {
	t.Parallel()
	o := logTo(new(lockedBuffer))
	o.Engine.ReadTimeout = time.Hour
	r := newProducerRig(t, testserver.StartRedis(t, testserver.RedisOptions{}), scriptForm, o)
	require.NoError(t, r.add("job"))
	r.do("CLIENT", "PAUSE", "3600000", "WRITE")
	defer r.do("CLIENT", "UNPAUSE")
	var resent atomic.Bool
	r.onNextRelease(func(producerRequest) bool {
		r.onNextRelease(func(producerRequest) bool { resent.Store(true); return false })
		return false
	})

	ctx, cancel := context.WithTimeout(bg, 10*checkTimeout)
	defer cancel()
	require.NoError(t, second(r.Shutdown(ctx)))
	require.NoError(t, ctx.Err())
	require.False(t, resent.Load(), "the first request has used up the time")
}

func TestACheckDoesNotWaitThroughTheOutageOfAProxy(t *testing.T) {
	t.Parallel()
	var checks atomic.Int32
	o := logTo(new(lockedBuffer))
	o.Addr = interpose.Start(t, start(t, testserver.RedisOptions{}).Addr(), func(r interpose.Request) string {
		if r.Words[0] != "EVAL" || r.Words[1] != lane.ReleaseScript {
			return r.Run()
		}
		checks.Add(1)
		return "-" + proxycode.Unavailable + " sorry\r\n"
	})
	c := connect(t, o)
	p := scriptForm.open(t, c, ProducerOptions{})
	require.NoError(t, p.add("job"))

	c.producers.unreached.Store(new(time.Now().Add(time.Hour))) // leaves out the wait for a dial
	require.Zero(t, lostAtShutdown(t, p.Shutdown))
	require.LessOrEqual(t, checks.Load(), int32(1))
}

func TestACheckOutlastsPassingErrors(t *testing.T) {
	for name, test := range map[string]struct {
		code   string
		ran    bool
		errors int32
		lost   int
	}{
		"refused":            {"LOADING", false, 1, 1},
		"unknown, with loss": {proxycode.Uncertain, true, 2, 1},
		"unknown, no loss":   {proxycode.Uncertain, true, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, testserver.RedisOptions{})
			var checks atomic.Int32
			o := logTo(new(lockedBuffer))
			o.Addr = interpose.Start(t, s.Addr(), func(r interpose.Request) string {
				if r.Words[0] != "EVAL" || r.Words[1] != lane.ReleaseScript || checks.Add(1) > test.errors {
					return r.Run()
				}
				if test.ran {
					r.Run()
				}
				return "-" + test.code + " sorry\r\n"
			})
			p := scriptForm.open(t, connect(t, o), ProducerOptions{})
			require.NoError(t, p.add("job"))
			if test.lost > 0 {
				s.Text("FLUSHALL")
			}

			for range 2 {
				require.Equal(t, test.lost, lostAtShutdown(t, p.Shutdown))
			}
		})
	}
}

func TestATracedProducerOnlyCountsAMissingLane(t *testing.T) {
	r, logged := newLoggedRig(t)
	batchhook.Trace(r, new(checkingTracer))
	require.NoError(t, r.add("job"))
	r.do("FLUSHALL")
	r.onNextRelease(func(producerRequest) bool { t.Error("a check before Shutdown"); return false })
	require.NoError(t, r.add("finds its lane missing"))
	r.onNextRelease(nil)

	r.do("FLUSHALL")
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.EqualValues(t, 2, r.Stats().LanesLost)
	require.NotContains(t, logged(), "ERROR")
}

func TestATracerCanDeclineTheCheck(t *testing.T) {
	r, _ := newLoggedRig(t)
	batchhook.Trace(r, new(laneTracer))
	r.loseOneJob()
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.Zero(t, r.Stats().Losses)
}

// The tracer has not heard of such a lane, which would never expire.
func TestShutdownDeletesATracedLaneWithoutABatch(t *testing.T) {
	r, _ := newLoggedRig(t)
	batchhook.Trace(r, new(lastingTracer))
	r.do("ACL", "SETUSER", "app", "-eval", "-evalsha")
	require.Error(t, r.add("refused"))
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.Empty(t, r.lanes())
}

func TestClientShutdownWaitsForTheJobsOfAClosedProducer(t *testing.T) {
	r, _ := newLoggedRig(t)
	called, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	require.NoError(t, r.async("first", func(error) { close(called); <-release }))
	<-called
	require.NoError(t, r.async("second", func(error) {}))
	require.NoError(t, r.Close())

	ctx, cancel := context.WithTimeout(bg, 50*time.Millisecond)
	defer cancel()
	report, err := r.client.Shutdown(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Zero(t, report, "Close has ended those jobs")
}

func TestAPanicInACallbackIsLogged(t *testing.T) {
	r, logged := newLoggedRig(t)
	require.NoError(t, r.async("job", func(error) { panic("callback") }))
	require.Zero(t, lostAtShutdown(t, r.Shutdown))
	require.Contains(t, logged(), `level=ERROR msg="user code failed"`)
}
