package growth

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const ms = time.Millisecond

// sender simulates full batches. perJob is the server's time for one job.
type sender struct {
	*Limit
	link, jitter, perJob time.Duration
	random               *rand.Rand
	now                  time.Time
	empties              int
}

func newSender(link, perJob time.Duration) *sender {
	s := &sender{Limit: New(100), link: link, perJob: perJob, random: rand.New(rand.NewPCG(1, 1))}
	s.empty()
	s.empty()
	return s
}

func (s *sender) trip(work time.Duration) time.Duration {
	took := s.link + time.Duration(s.random.Int64N(int64(s.jitter)+1)) + work
	s.now = s.now.Add(took)
	return took
}

func (s *sender) empty() {
	s.empties++
	s.Link(s.trip(0), s.now)
}

// send returns the sizes of the next n batches.
func (s *sender) send(n int) (sizes []int) {
	for range n {
		if s.NeedsLink(s.now) {
			s.empty()
		}
		jobs := s.Jobs()
		s.Batch(jobs, s.trip(time.Duration(jobs)*s.perJob))
		sizes = append(sizes, jobs)
	}
	return sizes
}

func TestBatchesGrowInStepsToTheirLimit(t *testing.T) {
	for _, c := range []struct {
		link, perJob time.Duration
		want         int
	}{
		{20 * ms, 17 * time.Microsecond, 580},
		{2 * ms, 17 * time.Microsecond, 230},
		{20 * ms, time.Nanosecond, 6400}, // the rest, up to maxJobs, is not worth an empty request
		{20 * ms, ms, 100},
		{ms / 5, time.Nanosecond, 100},
	} {
		s := newSender(c.link, c.perJob)
		sizes := s.send(30)
		require.Equal(t, 100, sizes[0])
		for i := 1; i < len(sizes); i++ {
			require.LessOrEqual(t, sizes[i], 2*sizes[i-1])
		}
		require.Equal(t, c.want, slices.Max(sizes))
		before := s.empties
		require.Equal(t, slices.Repeat([]int{c.want}, 100), s.send(100))
		if settled := c.want > 100 || c.link < minLink; settled {
			require.Equal(t, before, s.empties, "a steady link is not measured again")
		}
	}
}

func TestASlowerScriptShrinksTheNextBatch(t *testing.T) {
	s := newSender(20*ms, 5*time.Microsecond)
	s.send(20)
	s.perJob *= 10
	require.Equal(t, []int{2000, 100, 200}, s.send(3))
	s.perJob /= 10
	require.InDelta(t, 2000, s.send(30)[29], 2000/probeGain)
}

// The batch that finds a slowdown may hold only a few of the slow jobs, so it understates their cost.
func TestAFarTooLongBatchRestartsGrowth(t *testing.T) {
	s := newSender(20*ms, 5*time.Microsecond)
	s.Batch(s.send(20)[19], 20*ms+40*ms)
	require.Equal(t, 100, s.Jobs())
}

// A shared server is often twice as slow as in its best moments. Sizes must allow for that.
func TestBatchesAreSizedForTheSlowMomentsOfAServer(t *testing.T) {
	s := newSender(20*ms, 0)
	var jobs, long int
	const batches = 5000
	for range batches {
		s.perJob = 16 * time.Microsecond
		if s.random.IntN(3) == 0 {
			s.perJob *= 2
		}
		size := s.send(1)[0]
		jobs += size
		if time.Duration(size)*s.perJob > 12*ms {
			long++
		}
	}
	require.Less(t, long, batches/100)
	require.Greater(t, jobs/batches, 280)
	require.Less(t, s.empties, batches/100)
}

func TestOneDelayedReplyShrinksOneBatch(t *testing.T) {
	s := newSender(20*ms, 20*time.Microsecond)
	usual := s.send(30)[29]
	s.Batch(usual, 200*ms)
	require.Equal(t, []int{100, 200, 400, usual}, s.send(4))
}

func TestAChangeOfTheLinkIsNoChangeOfTheServer(t *testing.T) {
	s := newSender(40*ms, 17*time.Microsecond)
	s.send(20)
	for _, link := range []time.Duration{35 * ms, 20 * ms, 60 * ms} {
		s.link = link
		sizes := s.send(400)
		require.Equal(t, 580, slices.Max(sizes), link)
		require.Equal(t, 580, sizes[len(sizes)-1], link)
	}
}

func TestJitterRarelyMakesABatchBlockForLong(t *testing.T) {
	var grown, long int
	for seed := range uint64(200) {
		s := newSender(20*ms, time.Duration(5+seed%30)*time.Microsecond)
		s.Limit = New(100)
		s.jitter = time.Duration(seed%8) * ms
		s.random = rand.New(rand.NewPCG(seed, 2))
		s.empty()
		s.empty()
		for _, jobs := range s.send(300) {
			if jobs > 100 {
				grown++
			}
			if time.Duration(jobs)*s.perJob > 12*ms {
				long++
			}
		}
	}
	require.Greater(t, grown, 30_000)
	require.Less(t, long, grown/100)
}

func TestOnlyAFullBatchRaisesTheLimit(t *testing.T) {
	s := newSender(20*ms, 0)
	s.Batch(99, 20*ms+time.Microsecond)
	require.Equal(t, 100, s.Jobs())
	require.False(t, s.NeedsLink(s.now.Add(time.Hour)))
}
