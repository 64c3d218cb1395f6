package workers

import (
	"encoding/base64"
	"flag"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/partcount"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var (
	jobsubPath = flag.String("jobsub", "", "the built jobsub")
	partsPath  = flag.String("jobsub-parts", "", "a jobsub that is built to force small parts")
	jobsubRows = flag.Int("rows", 50_000, "rows in each run of TestJobsubKills")
)

// jobsub prepares a run that feeds the task "record". params follow those of the target.
func (r *rig) jobsub(addr, params string, args ...string) *exec.Cmd {
	to := fmt.Sprintf("redis://%s?%s=%s&task=%s%s", addr, r.name, queue, r.task("record"), params)
	cmd := exec.Command(*jobsubPath, append([]string{"submit", "--quiet", "--to", to}, args...)...)
	cmd.Dir = r.dir
	return cmd
}

func (r *rig) succeed(cmd *exec.Cmd) {
	r.tb.Helper()
	output, err := cmd.CombinedOutput()
	require.NoError(r.tb, err, "%s", output)
}

func TestJobsubArguments(t *testing.T) {
	each(t, all, func(t *testing.T, r *rig) {
		r.write("rows.csv", []byte("user,note\n007,\"café, \"\"x\"\"\"\n"))
		const row = `{"user":"007","note":"café, \"x\""}`
		want := [][3]string{{"", "[" + row + "]", "{}"}, {"&args=list", `["007","café, \"x\""]`, "{}"}, {"&args=named", "[]", row}}
		if r.hasPayload() {
			want = want[:1]
		} else if r.framework == sidekiq {
			want = want[:2]
		}
		for _, w := range want {
			r.succeed(r.jobsub(r.server.Addr(), w[0], "--verify", "rows.csv"))
		}
		r.startWorker()
		for i, run := range r.awaitRuns(len(want)) {
			if r.hasPayload() {
				require.JSONEq(t, row, string(run.Payload))
				continue
			}
			require.JSONEq(t, want[i][1], string(run.Args))
			if r.framework != sidekiq {
				require.JSONEq(t, want[i][2], string(run.Kwargs))
			}
		}
	})
}

func TestJobsubWarnsUnlessAWorkerIsKnown(t *testing.T) {
	each(t, all, func(t *testing.T, r *rig) {
		r.write("job", []byte(`{"payload":1}`))
		warns := func() bool {
			output, err := r.jobsub(r.server.Addr(), "", "job").CombinedOutput()
			require.NoError(t, err, "%s", output)
			return strings.Contains(string(output), "no worker is known")
		}
		require.True(t, warns())
		r.server.Text("FLUSHALL")
		r.startWorker()
		r.awaitIdle()
		if r.framework == sidekiq || r.framework == asynq { // a thread of its own writes the first heartbeat
			r.await("a heartbeat", func() bool { return r.server.Int("EXISTS", "processes", "asynq:servers") > 0 })
		}
		require.False(t, warns())
	})
}

var rowMark = regexp.MustCompile(`<\d+>`)

// storedRows returns how often a job was queued for each row, according to the append-only file.
func (r *rig) storedRows() map[string]int {
	marks := map[string]string{} // by the key of a job's hash
	counts := map[string]int{}
	for _, element := range r.pushed(func(cmd []string) {
		if strings.EqualFold(cmd[0], "HSET") && marks[cmd[1]] == "" {
			marks[cmd[1]] = rowMark.FindString(strings.Join(cmd[2:], " "))
		}
	}) {
		switch {
		case r.hash != "":
			element = marks[r.hash+element]
		case r.framework == celery:
			body, err := base64.StdEncoding.DecodeString(strings.Split(element, `"`)[3])
			require.NoError(r.tb, err)
			element = string(body)
		}
		counts[rowMark.FindString(element)]++
	}
	return counts
}

// Each run loses the reply to one batch in a cut, and is killed before it gets that to a later one.
func TestJobsubKills(t *testing.T) {
	const kills = 5
	links := map[string]time.Duration{"ids": 6 * time.Millisecond} // on which batches grow
	skipIfNone(t, newest())
	for _, in := range newest() {
		for name, flags := range map[string][]string{"plain": nil, "ids": {"--id-column", "id"}} {
			t.Run(in.String()+"/"+name, func(t *testing.T) {
				r := newRig(t, in, testserver.StartRedis(t, testserver.RedisOptions{Args: logEverything}))
				r.settings.Volume = true
				r.settings.RemoveOnComplete = true
				r.settings.Concurrency = 2
				rows := []byte("id,mark\n")
				for row := range *jobsubRows {
					rows = fmt.Appendf(rows, "j%d,<%[1]d>\n", row)
				}
				r.write("rows.csv", rows)
				var parts partcount.Counter
				counted := relay.Start(t, r.server.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
					l.SetFilter(relay.Requests, parts.Filter)
				}})
				var c cutter
				addr, params := c.relayTo(t, relay.WithLatency(t, counted.Addr(), links[name])).Addr(), ""
				if r.framework == bullmq {
					params = "&remove_on_complete=true"
				}
				args := append(flags, "--window", "500", "--resume", "state", "rows.csv")
				r.startWorker()
				for kill := range kills {
					cmd := r.jobsub(addr, params, args...)
					cmd.Path = *partsPath
					c.cutWhen(func() func() bool {
						require.NoError(t, cmd.Start())
						replies := 0
						return func() bool {
							replies++
							if replies == 30+kill {
								_ = cmd.Process.Kill() // the wait status shows whether that worked
							}
							return replies == 20 || replies == 30+kill
						}
					})
					require.Error(t, cmd.Wait())
					require.Equal(t, syscall.SIGKILL, cmd.ProcessState.Sys().(syscall.WaitStatus).Signal())
					r.awaitRuns(kill + 1)
				}
				parts.Require(t, 1)
				c.cutWhen(func() func() bool { return nil })
				r.succeed(r.jobsub(addr, params, args...))
				stored := r.storedRows()
				for row := range *jobsubRows {
					require.Equal(t, 1, stored[fmt.Sprintf("<%d>", row)], "times that row %d was stored", row)
				}
				require.Len(t, stored, *jobsubRows)
				fmt.Printf("%-40s rows=%d stored-once=%d kills=%d cuts=%d ran=%d\n", t.Name(), *jobsubRows, len(stored), kills, c.cuts(), len(r.runs()))
			})
		}
	}
}

// submitMany runs jobsub for the file "many" on the emptied server, and returns its jobs per second. Its
// time includes its start and reading the file.
func (r *rig) submitMany(jobs int, flags ...string) float64 {
	r.server.Text("FLUSHALL")
	start := time.Now()
	r.succeed(r.jobsub(r.settings.Addr, "", append(flags, "--raw", "many")...))
	rate := float64(jobs) / time.Since(start).Seconds()
	require.Equal(r.tb, jobs, r.server.Int("LLEN", r.list))
	return rate
}
