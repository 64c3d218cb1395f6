package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/batchhook"
	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// lastingTracer asks for lanes that never expire, and for a Timeout of its own.
type lastingTracer struct{ laneTracer }

func (*lastingTracer) KeyTTL() time.Duration  { return lanetrace.Forever }
func (*lastingTracer) Timeout() time.Duration { return 7 * time.Minute }

func TestATracerCanAskForLanesThatLast(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		batchhook.Trace(r, new(lastingTracer))
		require.Equal(t, 7*time.Minute, r.sender.options.Timeout)
		for _, job := range []string{"opens the lane", "uses it"} {
			require.NoError(t, r.add(job))
			require.Equal(t, -1, r.server.Int("TTL", r.lanes()[0]))
		}
	})
}

// A process can die before its first batch.
func TestALaneHasItsTTLFromItsCreation(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, Options{})
	ttlAtProbe := func() any {
		ttl := make(chan any, 1)
		r.intercept(func(w producerRequest) bool {
			if w.kind == "probe" {
				r.intercept(nil)
				ttl <- r.do("TTL", r.lanes()[0])
			}
			return false
		})
		require.NoError(t, r.add("job"))
		return <-ttl
	}
	require.Positive(t, ttlAtProbe())

	r.evict()
	r.reopen(ProducerOptions{})
	batchhook.Trace(r, new(lastingTracer))
	require.EqualValues(t, -1, ttlAtProbe())
}

// checkingTracer asks Shutdown for a check, and records what that reports.
type checkingTracer struct {
	laneTracer
	lost      []lanetrace.Gap
	unchecked error
}

func (*checkingTracer) WantsCheck() bool                      { return true }
func (c *checkingTracer) Lost(_ string, gaps []lanetrace.Gap) { c.lost = append(c.lost, gaps...) }
func (c *checkingTracer) Unchecked(err error)                 { c.unchecked = err }

func TestShutdownLeavesALossAndItsLaneToTheTracer(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		tracer := new(checkingTracer)
		batchhook.Trace(r, tracer)
		r.loseOneJob()

		r.do("ACL", "SETUSER", "app", "-eval", "-evalsha")
		r.onNextRelease(func(producerRequest) bool {
			r.onNextRelease(func(producerRequest) bool { t.Error("a denied check was resent"); return false })
			return false
		})
		require.Zero(t, lostAtShutdown(t, r.Shutdown))
		require.ErrorContains(t, tracer.unchecked, "NOPERM")
		r.onNextRelease(nil)

		r.do("ACL", "SETUSER", "app", "+eval", "+evalsha")
		for range 2 {
			require.Zero(t, lostAtShutdown(t, r.Shutdown))
		}
		require.Equal(t, []lanetrace.Gap{{From: 1, To: 2}}, tracer.lost)
		require.Len(t, r.lanes(), 1)
	})
}

type frameChannel chan any

func (c frameChannel) Done(frame string, err error) {
	if err != nil {
		c <- err
		return
	}
	c <- frame
}

// The words of a bulk script's job name no keys, so a cluster's client does not read them as such.
func TestABulkScriptGetsItsKeysAndTheWordsOfItsJobs(t *testing.T) {
	topologyTest(t)
	_, connectCluster := stableCluster(t)
	for _, c := range []*Client{connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()}), connectCluster()} {
		script := NewScript(`return ':' .. redis.call('RPUSH', KEYS[3], unpack(ARGV, 5)) .. '\r\n'`)
		p, err := NewScriptProducer(c, script, ProducerOptions{Key: "{bulk}"})
		require.NoError(t, err)
		t.Cleanup(func() { _ = p.Close(); <-p.Done() })
		batchhook.SetBulk(p, "{bulk}words")

		frames := make(frameChannel, 1)
		require.NoError(t, batchhook.SubmitWords(bg, p, []string{"1", "elsewhere"}, frames))
		require.Equal(t, ":2\r\n", <-frames)
		stored, err := c.LRange(bg, "{bulk}words", 0, -1)
		require.NoError(t, err)
		require.Equal(t, []string{"1", "elsewhere"}, stored)
	}
}
