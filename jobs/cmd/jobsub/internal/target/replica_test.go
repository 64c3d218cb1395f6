package target_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

// refuser is a fake Redis server for streams. While refusing is set, it rejects every job with the
// error reply in line.
type refuser struct {
	line     string
	refusing atomic.Bool
	mu       struct {
		sync.Mutex
		added map[string]int
	}
}

func (r *refuser) script(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
	var ids []string
	switch req.Verb() {
	case "XREVRANGE":
		return scripted.Reply("*0\r\n")
	case "EVAL", "EVALSHA":
		for i := 8; i < len(req.Args); i += 3 {
			ids = append(ids, req.Args[i])
		}
	case "XADD":
		ids = req.Args[4:5]
	}
	if r.refusing.Load() {
		return scripted.Refuse(r.line)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		r.mu.added[id]++
	}
	if len(ids) > 1 {
		return scripted.Reply(fmt.Sprintf("*%d\r\n%s", len(ids), strings.Repeat(":1\r\n", len(ids))))
	}
	return scripted.Reply("$3\r\n1-0\r\n")
}

// listen starts the server with refusing set.
func (r *refuser) listen(t *testing.T) (addr string) {
	t.Helper()
	r.mu.added = map[string]int{}
	r.refusing.Store(true)
	s, addr, err := scripted.ListenTCP(scripted.Options{Script: r.script})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return addr
}

const inScript = " script: 8e0c2d, on @user_script:1."

var refusals = []string{
	"READONLY You can't write against a read only replica.", "LOADING Redis is loading the dataset in memory",
	"CLUSTERDOWN The cluster is down", "TRYAGAIN Multiple keys request during rehashing of slot", "BUSY Redis is busy running a script.",
	"NOREPLICAS Not enough good replicas to write.",
}

func idJob(i int) string { return fmt.Sprintf("{\"id\":\"job-%d\",\"payload\":%[1]d}\n", i) }

func idJobs(n int) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(idJob(i))
	}
	return b.String()
}

// A refusal from inside the script is no execution, so it must not use up retry budget.
func TestJobsAreHeldWhileServerRefusesWrites(t *testing.T) {
	t.Parallel()
	for _, line := range refusals {
		for _, ids := range []bool{true, false} {
			r := &refuser{line: line}
			jobs, twice := numbered(200), uint64(2*200) // refusals if each command gets two
			if ids {
				r.line = line + inScript
				jobs = idJobs(200)
				twice = 2 * 2
			}
			t.Run(r.line, func(t *testing.T) {
				t.Parallel()
				to := open(t, "redis://"+r.listen(t), target.Options{Plain: true})
				var outage sync.WaitGroup
				defer outage.Wait()
				outage.Go(func() {
					refuseFor(2*time.Second, twice, to)
					r.refusing.Store(false)
				})
				a := submitted(t, to, jobs)
				require.Equal(t, []int64{200, 0, 0, 0}, []int64{a.Answered, a.Failed, a.NotSent, a.Maybe})
				require.Len(t, r.mu.added, 200)
				for id, n := range r.mu.added {
					require.Equal(t, 1, n, id)
				}
				require.Greater(t, to.Engine().Refusals, twice)
			})
		}
	}
}

func TestRefusalsBeyondMaxOutageFailRunWithTheCause(t *testing.T) {
	t.Parallel()
	for name, jobs := range map[string]string{"with ids": idJobs(300), "without": numbered(300)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := &refuser{line: refusals[0] + inScript}
			if name == "without" {
				r.line = refusals[0]
			}
			addr := r.listen(t)
			testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(outage time.Duration) bool {
				to := open(t, "redis://"+addr, target.Options{Plain: true, MaxOutage: outage})
				run, err := submit.New(submit.Options{Format: formatOf(jobs), Window: 100, Hopeless: func(err error) bool { return fdengine.ErrUnavailable == unavailable(err) }})
				require.NoError(t, err)
				start := time.Now()
				a, err := run.Run(context.Background(), strings.NewReader(jobs), to)
				require.Zero(t, a.Answered)
				if errors.Is(err, context.DeadlineExceeded) && !strings.Contains(err.Error(), "READONLY") {
					t.Log(err) // the time ran out before the first refusal
					return false
				}

				require.ErrorIs(t, err, submit.ErrHopeless)
				require.ErrorContains(t, err, "READONLY You can't write")
				require.Greater(t, time.Since(start), outage)
				require.Zero(t, a.Maybe, "each send was refused, so nothing ran")
				require.Equal(t, a.Accepted, a.NotSent)
				require.Empty(t, r.mu.added)
				return true
			})
		})
	}
}

// unavailable returns the Class of err if err is a CallError, and nil otherwise.
func unavailable(err error) error {
	if ce, ok := err.(*fdengine.CallError); ok {
		return ce.Class
	}
	return nil
}

func TestJobsWithIDsAreStoredOnceAcrossTemporaryDemotion(t *testing.T) {
	t.Parallel()
	n, demoteAt := tally.Count(1800, 20_000), tally.Count(300, 1500)
	for _, kind := range []string{"stream", "list"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			_, nobody, _ := strings.Cut(testserver.FreeAddr(t), ":")
			to := open(t, redisURL(s, kind, "in"), target.Options{Plain: true})
			r, err := submit.New(submit.Options{Format: submit.FormatNDJSON, Rate: 10_000})
			require.NoError(t, err)
			var outage sync.WaitGroup
			a, err := r.Run(context.Background(), &lineReader{line: func(i int) string {
				switch i {
				case n:
					return ""
				case demoteAt: // errors are ignored here: the assertions below check that the outage happened
					_, _ = s.Do("REPLICAOF", "127.0.0.1", nobody)
					outage.Go(func() {
						refuseFor(3*time.Second, 100, to)
						_, _ = s.Do("REPLICAOF", "NO", "ONE")
					})
				}
				return idJob(i)
			}}, to)
			outage.Wait()
			require.NoError(t, err)
			require.Equal(t, []int64{int64(n), int64(n), 0, 0, 0}, []int64{a.Answered, a.Once, a.Failed, a.NotSent, a.Maybe})
			require.Greater(t, a.Elapsed, 3*time.Second)
			require.Greater(t, to.Engine().Refusals, uint64(100))
			require.Equal(t, n, s.Int("SCARD", "in:ids"))
			jobs := listOrStreamJobs(t, s, kind, "in")
			require.Len(t, jobs, n)
			for job, copies := range jobs {
				require.Equal(t, 1, copies, job)
			}
			t.Logf("%v refusals=%d sessions=%d", a, to.Engine().Refusals, to.Engine().Sessions)
		})
	}
}

// refuseFor sleeps for d and then, for slow machines, until the target has counted more than the
// given number of refusals. It gives up after another 20 seconds, and the caller's assertion then
// fails.
func refuseFor(d time.Duration, refusals uint64, to target.Target) {
	time.Sleep(d)
	for end := time.Now().Add(20 * time.Second); to.Engine().Refusals <= refusals && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}
