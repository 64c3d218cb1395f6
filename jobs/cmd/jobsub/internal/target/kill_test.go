package target_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// These flags size the kill -9 tests. "make killrun" sets larger values.
var (
	killJobs  = flag.Int("kill.jobs", 0, "jobs of the kill -9 tests; the default depends on -faults.full")
	killCount = flag.Int("kill.count", 3, "kills of the kill -9 tests")
)

// killJobCount returns the number of jobs in a kill -9 test.
func killJobCount() int { return cmp.Or(*killJobs, tally.Count(1000, 3000)) }

// startDurable runs a redis-server that syncs each write to its disk.
func startDurable(t *testing.T) *testserver.Redis {
	return testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
}

// killable is a test server that can be killed and restarted.
type killable interface {
	Kill9()
	Restart()
}

// paced is an input that requests a server kill at evenly spaced checkpoints. Read blocks at each
// checkpoint until the previous kill is done, and holds back the last jobs until the last kill is
// done. So every kill is followed by jobs that need a new session.
type paced struct {
	in    *strings.Reader
	every int64         // bytes between checkpoints
	left  int           // checkpoints remaining
	ask   chan struct{} // Read sends a kill request at each checkpoint; buffered, so it never blocks
	done  chan struct{} // tells Read that the server has been killed and restarted
	asked bool
}

func newPaced(in string, kills int) *paced {
	return &paced{
		in: strings.NewReader(in), every: int64(len(in) / (kills + 1)), left: kills,
		ask: make(chan struct{}, kills), done: make(chan struct{}),
	}
}

// Read implements io.Reader.
func (p *paced) Read(b []byte) (int, error) {
	at := p.in.Size() - int64(p.in.Len())
	room := p.every - at%p.every
	if p.left == 0 && p.asked {
		room = int64(p.in.Len()) - p.every/2
		if room <= 0 {
			<-p.done
			p.asked = false
			room = int64(p.in.Len())
		}
	}
	n, err := p.in.Read(b[:min(int64(len(b)), room)])
	if end := err == io.EOF; end || int64(n) == room && p.left > 0 {
		if p.asked {
			<-p.done
			p.asked = false
		}
		if !end {
			p.ask <- struct{}{}
			p.left, p.asked = p.left-1, true
		}
	}
	return n, err
}

// killed submits jobs while s is killed and restarted at evenly spaced points of the input. It
// returns the run's account and the verdict of a read-back. rate is in jobs per second; 0 means
// unlimited.
func killed(t *testing.T, s killable, spec, jobs string, rate float64, o target.Options) (submit.Account, submit.Verdict) {
	t.Helper()
	o.ReadBack = true
	to := open(t, spec, o)
	l := submit.NewLedger()
	r, err := submit.New(submit.Options{Format: formatOf(jobs), Ledger: l, Rate: rate})
	require.NoError(t, err)

	type ending struct {
		account submit.Account
		err     error
	}
	ended := make(chan ending, 1)
	in := newPaced(jobs, *killCount)
	go func() {
		a, err := r.Run(context.Background(), in, to)
		ended <- ending{a, err}
	}()

	had := int64(0)
	for kill := range *killCount {
		<-in.ask
		// Wait until the server has answered a job since its last start, so that each kill ends a
		// session.
		require.Eventually(t, func() bool {
			return r.Account().Answered > had && to.Engine().Sessions > uint64(kill)
		}, 20*time.Second, time.Millisecond)
		s.Kill9()
		s.Restart()
		had = r.Account().Answered
		in.done <- struct{}{}
	}
	end := <-ended
	require.NoError(t, end.err)
	require.NoError(t, to.ReadBack(context.Background(), l.Found))
	v := l.Verdict()
	t.Logf("%v verdict=%+v sessions=%d", end.account, v, to.Engine().Sessions)
	require.EqualValues(t, killJobCount(), end.account.Accepted)
	require.Zero(t, end.account.Unsettled())
	require.Zero(t, end.account.Failed)
	require.GreaterOrEqual(t, to.Engine().Sessions, uint64(*killCount+1))
	return end.account, v
}

// killRate is the submission rate in jobs per second. It is low enough that the restarts happen
// during the run and not after its last job.
const killRate = 20_000

func withoutIDs() string { return numbered(killJobCount()) }

func withIDs() string {
	var b strings.Builder
	for i := range killJobCount() {
		fmt.Fprintf(&b, "{\"id\":\"job-%d\",\"payload\":%d}\n", i, i)
	}
	return b.String()
}

// never checks the outcome of a run without retries: no job is duplicated, and the account matches
// the server's data. present counts the copies of each job on the server. lost is the most jobs
// that the server itself may have lost.
func never(t *testing.T, a submit.Account, v submit.Verdict, present map[string]int, lost int) {
	t.Helper()
	require.LessOrEqual(t, v.Lost, int64(lost))
	require.Equal(t, submit.Verdict{Lost: v.Lost, Landed: v.Landed}, v)
	require.EqualValues(t, a.Answered-v.Lost+v.Landed, len(present))
	require.LessOrEqual(t, v.Landed, a.Maybe)
	require.Zero(t, a.NotSent, "an outage shorter than MaxOutage fails no job that was not sent")
	for job, n := range present {
		require.Equal(t, 1, n, job)
	}
}

// longTube returns the URL of the tube "in" with a TTR of one hour. Counting the jobs reserves all
// of them, so a job whose TTR expired would be counted twice.
func longTube(s *testserver.Process) string { return tubeURL(s, "in") + "?ttr=1h" }

// takeTorn removes torn jobs from present and returns their number. A torn job is an all-zero body
// that beanstalkd recovers from a half-written binlog record. Each kill leaves at most one, and it
// was never acknowledged.
func takeTorn(t *testing.T, present map[string]int) (n int64) {
	t.Helper()
	for body, copies := range present {
		if strings.Trim(body, "\x00") == "" {
			n += int64(copies)
			delete(present, body)
		}
	}
	require.LessOrEqual(t, n, int64(*killCount))
	return n
}

func TestKill9WithoutRetriesLosesAndDuplicatesNoJob(t *testing.T) {
	t.Parallel()
	t.Run("stream", func(t *testing.T) {
		s := startDurable(t)
		a, v := killed(t, s, streamURL(s, "in"), withoutIDs(), killRate, target.Options{Plain: true})
		never(t, a, v, streamJobs(t, s, "in"), 0)
	})
	t.Run("list", func(t *testing.T) {
		s := startDurable(t)
		a, v := killed(t, s, listURL(s, "in"), withoutIDs(), killRate, target.Options{Plain: true})
		never(t, a, v, listJobs(t, s, "in"), 0)
	})
	t.Run("tube", func(t *testing.T) {
		s := testserver.StartBeanstalkd(t, "-b", ".")
		a, v := killed(t, s, longTube(s), withoutIDs(), killRate, target.Options{})
		present := tubeJobs(t, s, "in")
		v.Strange -= takeTorn(t, present)
		never(t, a, v, present, *killCount*testserver.LostPerKill)
	})
}

func TestKill9WithRetriesLosesNoJobAndBoundsDuplicates(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, a submit.Account, v submit.Verdict, present map[string]int, lost int) {
		require.LessOrEqual(t, v.Lost, int64(lost))
		require.Zero(t, v.Excess)
		require.Zero(t, v.Unsent)
		require.Zero(t, v.Strange)
		require.EqualValues(t, killJobCount(), a.Answered, "every job is taken in the end")
		require.EqualValues(t, a.Answered-v.Lost, len(present))
		copies := 0
		for _, n := range present {
			copies += n
		}
		require.EqualValues(t, a.Answered-v.Lost+v.Duplicated, copies)
	}
	t.Run("stream", func(t *testing.T) {
		s := startDurable(t)
		a, v := killed(t, s, streamURL(s, "in"), withoutIDs(), killRate, target.Options{Plain: true, Retries: 10})
		check(t, a, v, streamJobs(t, s, "in"), 0)
	})
	t.Run("tube", func(t *testing.T) {
		s := testserver.StartBeanstalkd(t, "-b", ".")
		a, v := killed(t, s, longTube(s), withoutIDs(), killRate, target.Options{Retries: 10})
		present := tubeJobs(t, s, "in")
		v.Strange -= takeTorn(t, present)
		check(t, a, v, present, *killCount*testserver.LostPerKill)
	})
}

func TestKill9StoresEachJobWithIDOnce(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"stream", "list"} {
		t.Run(kind, func(t *testing.T) {
			s := startDurable(t)
			// No rate limit, so that many jobs are in flight at each kill.
			a, v := killed(t, s, redisURL(s, kind, "in"), withIDs(), 0, target.Options{})
			require.EqualValues(t, killJobCount(), a.Answered, "every job is taken in the end")
			require.EqualValues(t, killJobCount(), a.Once)
			require.Equal(t, submit.Verdict{}, v)
			require.Equal(t, killJobCount(), s.Int("SCARD", "in:ids"))
			present := listOrStreamJobs(t, s, kind, "in")
			require.Len(t, present, killJobCount())
			for job, n := range present {
				require.Equal(t, 1, n, job)
			}
		})
	}
}
