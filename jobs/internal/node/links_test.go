package node

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const packet = 1400

// delay returns how long a packet of the given size takes to cross link l.
type delay func(l link, size int) time.Duration

// slowConn simulates a slow link with large buffers. Write queues its data, and a goroutine
// delivers the data in packets.
type slowConn struct {
	net.Conn
	writes chan []byte
	ctx    context.Context
	cancel context.CancelFunc
}

func (c slowConn) Write(b []byte) (int, error) {
	select {
	case c.writes <- bytes.Clone(b):
		return len(b), nil
	case <-c.ctx.Done():
		return 0, net.ErrClosed
	}
}

func (c slowConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// slowLinks starts three nodes, and returns a function that sets the delay of their requests.
func slowLinks(t *testing.T) (*cluster, func(delay)) {
	c := inMemory(t)
	var current atomic.Pointer[delay]
	c.tap(func(l link, conn net.Conn) net.Conn {
		s := slowConn{Conn: conn, writes: make(chan []byte, 256)}
		s.ctx, s.cancel = context.WithCancel(t.Context())
		c.wg.Go(func() {
			defer s.Close()
			for s.ctx.Err() == nil {
				select {
				case b := <-s.writes:
					for p := range slices.Chunk(b, packet) {
						var delay time.Duration
						if d := current.Load(); d != nil {
							delay = (*d)(l, len(p))
						}
						// Skip the timer if there is no delay. Timers that are already due run on
						// their own goroutines, and two at once in a synctest bubble crash the race
						// detector of Go 1.26.
						if delay > 0 && !ctxtime.Sleep(s.ctx, delay) {
							return
						}
						if _, err := conn.Write(p); err != nil {
							return
						}
					}
				case <-s.ctx.Done():
				}
			}
		})
		return s
	})
	c.start(c.peers...)
	c.ready(c.peers...)
	return c, func(d delay) { current.Store(&d) }
}

// limitRate returns a delay that limits the links to the given nodes to rate bytes per second.
func limitRate(rate int, to ...string) delay {
	return func(l link, size int) time.Duration {
		if !slices.Contains(to, l.to) {
			return 0
		}
		return time.Duration(size) * time.Second / time.Duration(rate)
	}
}

// losesLargePackets returns a delay that stalls the matching links at their first full-size packet.
func losesLargePackets(match func(link) bool) delay {
	return func(l link, size int) time.Duration {
		if match(l) && size == packet {
			return time.Hour
		}
		return 0
	}
}

func (c *cluster) jobsOn(addr string) (jobs int) {
	c.node(addr).View(func(s *queue.State) { jobs = s.Len() })
	return jobs
}

// Catching up has no time limit as long as data keeps arriving. The follower becomes ready only
// after it has caught up.
func TestFollowerOnSlowLinkIsReadyOnlyAfterCatchUp(t *testing.T) {
	for _, by := range []string{"entries", "snapshot"} {
		t.Run(by, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const jobs = 8
				c, setDelay := slowLinks(t)
				c.kill("c")
				for i := range jobs {
					c.commit(sizedSubmit(i, 300_000))
				}
				if a := c.leader(); by == "snapshot" {
					require.True(t, a.save())
					require.NoError(t, a.store.DeleteRange(0, a.store.SnapshotIndex()))
				}
				setDelay(limitRate(100_000, "c"))
				c.start("c")
				c.ready("c")
				require.Equal(t, jobs, c.jobsOn("c"))
			})
		})
	}
}

func TestSmallSnapshotTransfersOverVerySlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setDelay := slowLinks(t)
		c.kill("c")
		c.commit(sizedSubmit(0, 200_000))
		a := c.leader()
		require.True(t, a.save())
		require.NoError(t, a.store.DeleteRange(0, a.store.SnapshotIndex()))
		setDelay(limitRate(12_000, "c"))
		c.start("c")
		c.until(func() bool { return c.jobsOn("c") == 1 })
	})
}

func TestAFollowerThatGetsOnlyHeartbeatsIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setDelay := slowLinks(t)
		a := c.leader()
		term := a.Term()
		setDelay(losesLargePackets(func(l link) bool { return l.to == "c" }))
		c.commit(sizedSubmit(0, 10_000))
		c.idle(7 * time.Second)
		require.ErrorContains(t, c.node("c").Ready(), "catching up")
		for _, f := range a.Followers() {
			require.Equal(t, f.Addr == "c", f.Stalled)
		}
		require.ErrorContains(t, a.remove(t.Context(), c.node("b").id()), "no quorum")
		setDelay(limitRate(1))
		c.ready("c")
		require.Equal(t, 1, c.jobsOn("c"))
		require.Equal(t, term, a.Term())
	})
}

func TestALeaderWhoseLargePacketsAreLostStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setDelay := slowLinks(t)
		a, began := c.leader(), time.Now()
		defer time.AfterFunc(time.Minute, a.cancel).Stop()
		setDelay(losesLargePackets(func(l link) bool { return l.from == "a" || l.to == "a" }))
		_, err := a.Apply(a.Term(), sizedSubmit(0, 10_000).Append(nil)).Wait()
		require.ErrorIs(t, err, wire.Uncertain)
		require.ErrorContains(t, a.Ready(), "replication is stalled")
		require.Contains(t, a.Stalls(), Stall{Cause: "replication", Active: true, StepDowns: 1})
		require.Contains(t, c.log(), "stepping down")
		c.commit(sizedSubmit(0, 10_000))
		require.Less(t, time.Since(began), 7*time.Second)

		setDelay(limitRate(1))
		c.ready("a")
		require.Contains(t, a.Stalls(), Stall{Cause: "replication", StepDowns: 1})
	})
}

func TestLeaderWithSlowProgressDoesNotStepDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setDelay := slowLinks(t)
		a, began := c.leader(), time.Now()
		defer time.AfterFunc(time.Minute, a.cancel).Stop()
		term := a.Term()
		setDelay(limitRate(30_000, "b", "c"))
		c.commit(sizedSubmit(0, 500_000))
		require.Greater(t, time.Since(began), 3*a.stallLimit())
		require.Equal(t, term, a.Term())
		require.NoError(t, a.Ready())
	})
}

// An append that was delayed in the network carries a stale commit index, so a follower must not
// conclude from it that it has caught up.
func TestADelayedAppendDoesNotMakeAFollowerReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 8
		c, setDelay := slowLinks(t)
		release := time.Now().Add(7 * time.Second)
		setDelay(func(l link, size int) time.Duration {
			if l.to != "c" {
				return 0
			}
			return max(0, time.Until(release)) + limitRate(100_000, "c")(l, size)
		})
		time.Sleep(tickInterval)
		for i := range jobs {
			c.commit(sizedSubmit(i, 300_000))
		}
		time.Sleep(time.Until(release))
		c.ready("c")
		require.Equal(t, jobs, c.jobsOn("c"))
	})
}
