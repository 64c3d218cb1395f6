package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/partcount"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// frameworkQueue is where a framework keeps the queue "mail". The real workers are tested by "make frameworks".
type frameworkQueue struct{ list, due, hash, field string }

var frameworkQueues = map[string]frameworkQueue{
	"sidekiq": {"queue:mail", "schedule", "", ""},
	"celery":  {"mail", "", "", ""},
	"asynq":   {"asynq:{mail}:pending", "asynq:{mail}:scheduled", "asynq:{mail}:t:", "msg"},
	"bullmq":  {"bull:mail:wait", "bull:mail:delayed", "bull:mail:", "data"},
	"rq":      {"rq:queue:mail", "rq:scheduled:mail", "rq:job:", "data"},
	"set":     {"hooks:{mail}", "", "", ""},
}

// frameworkQuery returns the parameters of a target for the queue "mail".
func frameworkQuery(name string) string {
	if name == "set" {
		return "set=hooks&queue=mail&task=deliver"
	}
	return name + "=mail&task=deliver"
}

func (q frameworkQueue) isStream() bool { return q == frameworkQueues["set"] }
func (q frameworkQueue) keepsIDs() bool { return q.hash != "" || q.isStream() }

// length returns the command that counts the jobs in list.
func (q frameworkQueue) length() []string {
	if q.isStream() {
		return []string{"XLEN", q.list}
	}
	return []string{"LLEN", q.list}
}

// frameworkRig is a server and the target for one framework on it.
type frameworkRig struct {
	frameworkQueue
	t        *testing.T
	server   *testserver.Redis
	name, to string
}

func eachFramework(t *testing.T, test func(t *testing.T, r *frameworkRig)) {
	t.Parallel()
	for name := range frameworkQueues {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newFrameworkRig(t, name))
		})
	}
}

func newFrameworkRig(t *testing.T, name string) *frameworkRig {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	to := "redis://" + s.Addr() + "?" + frameworkQuery(name)
	if name == "celery" {
		to += "&visibility_timeout=500000h"
	}
	return &frameworkRig{frameworkQueues[name], t, s, name, to}
}

func (r *frameworkRig) submit(input string, flags ...string) (s summary, errs string) {
	_, out, errs := jobsub(input, append([]string{"submit", "--json", "--quiet", "--to", r.to}, flags...)...)
	require.NoError(r.t, json.Unmarshal([]byte(out), &s), errs)
	return s, errs
}

// jobs returns the text of the waiting jobs in the order in which they would run, and then of the due ones.
func (r *frameworkRig) jobs() []string {
	jobs := stored(r.t, r.server, r.list)
	if r.name != "rq" && !r.isStream() {
		slices.Reverse(jobs)
	}
	due, err := r.server.Do("ZRANGE", r.due, "0", "-1")
	require.NoError(r.t, err)
	for _, element := range due.([]any) {
		jobs = append(jobs, element.(string))
	}
	if r.hash != "" {
		const readFields = `local values = {}
for i = 3, #ARGV do values[i - 2] = redis.call('HGET', ARGV[1] .. ARGV[i], ARGV[2]) end
return values`
		values, err := r.server.Do(append([]string{"EVAL", readFields, "0", r.hash, r.field}, jobs...)...)
		require.NoError(r.t, err)
		for i := range jobs {
			jobs[i] = values.([]any)[i].(string)
		}
	} else if r.name == "celery" {
		for i, job := range jobs {
			body, err := base64.StdEncoding.DecodeString(strings.SplitN(job, `"`, 5)[3])
			require.NoError(r.t, err)
			jobs[i] = string(body)
		}
	}
	return jobs
}

// rowMark returns the first number in angle brackets. It avoids package regexp, which is very slow under
// the race detector.
func rowMark(job string) string {
	for _, rest := range strings.Split(job, "<")[1:] {
		number, _, closed := strings.Cut(rest, ">")
		if closed && number != "" && strings.Trim(number, "0123456789") == "" {
			return "<" + number + ">"
		}
	}
	return ""
}

func (r *frameworkRig) marks() (marks []string) {
	for _, job := range r.jobs() {
		marks = append(marks, rowMark(job))
	}
	return marks
}

// markedJobs returns n jobs and their marks. fields returns the further fields of a line.
func markedJobs(n int, fields func(line int) string) (input string, marks []string) {
	var b strings.Builder
	for line := 1; line <= n; line++ {
		marks = append(marks, fmt.Sprintf("<%d>", line))
		fmt.Fprintf(&b, `{"payload":{"mark": "<%d>", "é":[1.0]}%s}`+"\n", line, fields(line))
	}
	return b.String(), marks
}

func noFields(int) string { return "" }

const dueLater = `,"due":"2070-01-01T00:00:00Z"`

func TestFrameworkJobsKeepTheirOrderAndAreVerified(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		input, marks := markedJobs(tally.Count(270, 500), noFields) // more than one part
		for range 2 {
			s, errs := r.submit(input, "--verify")
			require.Zero(t, s.Exit, errs)
			require.Zero(t, *s.Verify)
		}
		require.Equal(t, slices.Concat(marks, marks), r.marks())
		require.Equal(t, "[]", r.server.Text("KEYS", "*:producer:*"))

		r.server.Text("FLUSHALL")
		input, _ = markedJobs(60, func(line int) string { return []string{"", dueLater, `,"due":"2001-01-01T00:00:00Z"`}[line%3] })
		flags := []string{"--verify", "--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
		s, errs := r.submit("", flags...)
		require.Zero(t, s.Exit, errs)
		require.Equal(t, map[bool]int{true: 60, false: 40}[r.due == ""], r.server.Int(r.length()...))
		if r.isStream() {
			r.server.Text("XTRIM", r.list, "MAXLEN", "59")
		} else {
			r.server.Text("RPOP", r.list)
		}
		s, errs = r.submit("", flags...)
		require.Equal(t, exitFailed, s.Exit, errs)
		require.EqualValues(t, 1, s.Verify.Lost)
	})
}

func TestFrameworkArguments(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "celery")
	to := r.to
	for _, c := range []struct{ args, format, input, body, call string }{
		{"one", "csv", "b,a\n007,\"x,y\"\n", `[[{"b":"007","a":"x,y"}],{},{}]`, `deliver({"b":"007","a":"x,y"})`},
		{"list", "csv", "b,a\n007,\"x,y\"\n", `[["007","x,y"],{},{}]`, `deliver("007", "x,y")`},
		{"named", "csv", "b,\"a\"\"\"\n007,x\n", `[[],{"a\"":"x","b":"007"},{}]`, `deliver(a"="x", b="007")`},
		{"one", "lines", "[1] \"é\"\n", `[["[1] \"é\""],{},{}]`, `deliver("[1] \"é\"")`},
		{"one", "ndjson", `{"payload":[1,2]}`, `[[[1,2]],{},{}]`, `deliver([1,2])`},
		{"list", "ndjson", `{"payload": [ 1e2 , {"a": []} ]}`, `[[1e2,{"a": []}],{},{}]`, `deliver(1e2, {"a": []})`},
		{"list", "ndjson", `{"payload":[]}`, `[[],{},{}]`, `deliver()`},
		{"named", "ndjson", `{"payload":{ "\u0061" : 18446744073709551617 }}`, `[[],{"a":18446744073709551617},{}]`, `deliver(a=18446744073709551617)`},
	} {
		r.server.Text("FLUSHALL")
		r.to = to + "&args=" + c.args
		s, errs := r.submit(c.input, "--format", c.format, "--verify")
		require.Zero(t, s.Exit, errs)
		require.Equal(t, []string{c.body}, r.jobs())
		_, out, _ := jobsub(c.input, "submit", "--dry-run", "--format", c.format, "--to", r.to)
		require.Contains(t, out, "first job: "+c.call+"\n")
	}
}

func TestAFieldThatAFrameworkLacksFailsItsJob(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		lacks := map[string]string{"queue": `"default"`, "priority": "1", "backoff_ms": "1"}
		switch r.name {
		case "sidekiq":
			lacks["timeout_ms"] = "1"
		case "celery":
			lacks["tries"] = "2"
		case "bullmq":
			lacks["timeout_ms"], lacks["id"] = "1", "7"
		case "rq":
			lacks["id"] = `"a:b"`
		}
		for field, value := range lacks {
			r.server.Text("FLUSHALL")
			input, _ := markedJobs(3, func(line int) string {
				return map[bool]string{true: fmt.Sprintf(",%q:%s", field, value), false: `,"queue":"mail"`}[line == 2]
			})
			s, errs := r.submit(input)
			require.Equal(t, exitFailed, s.Exit)
			require.Contains(t, errs, "1 not sent: "+field+": ")
			require.Contains(t, errs, "would fail again")
			require.Equal(t, []string{"<1>", "<3>"}, r.marks())
			code, _, errs := jobsub(input, "submit", "--dry-run", "--to", r.to)
			require.Equal(t, exitFailed, code)
			require.Contains(t, errs, "1 would fail: "+field+": ")
		}
	})
}

func TestAnIDThatAFrameworkHoldsIsKnown(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		input, _ := markedJobs(4, func(line int) string { return fmt.Sprintf(`,"id":"j%d"`, line%3) })
		s, errs := r.submit(input, "--verify", "--keep-first")
		require.Zero(t, s.Exit, errs)
		require.Zero(t, s.Once)
		require.EqualValues(t, map[bool]int{true: 1}[r.keepsIDs()], s.Known)
		require.Len(t, r.jobs(), 4-int(s.Known))
	})
}

// Among the jobs are some that fail locally, some whose script fails, and runs of due ones.
func TestKilledRunsFeedAFrameworkExactlyOnce(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		const n = 6000
		input, marks := markedJobs(n, func(line int) string {
			switch {
			case line%500 == 0:
				return `,"priority":1`
			case line%700 == 0:
				return `,"id":"occupied"`
			case line%400 > 350, line/1000 == 2 && line%2 == 0:
				return dueLater
			}
			return fmt.Sprintf(`,"id":"j%d"`, line)
		})
		r.server.Text("SET", r.hash+"occupied", "not a hash")
		if r.isStream() {
			r.server.Text("HSET", r.list+":ids", "occupied", "not an entry")
		}
		want := slices.DeleteFunc(marks, func(mark string) bool {
			var line int
			_, _ = fmt.Sscanf(mark, "<%d>", &line)
			refused := line%700 == 0 && r.keepsIDs()
			return line%500 == 0 || refused
		})
		r.to = strings.Replace(r.to, r.server.Addr(), partcount.Expect(t, relay.WithLatency(t, r.server.Addr(), 6*time.Millisecond), 5), 1)
		flags := []string{"--window", "400", "--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
		for kill := range 4 {
			// The backlog keeps the run from ending before the kill.
			at := kill*1000 + 500
			p := start(t, append([]string{"submit", "--quiet", "--to", r.to, "--max-backlog", fmt.Sprint(at + 500)}, flags...)...)
			signalAndWait(t, p, syscall.SIGKILL, func() int { return r.server.Int(r.length()...) }, at)
		}
		s, errs := r.submit("", flags...)
		require.Zero(t, s.Maybe+s.Known, errs)
		require.EqualValues(t, n-len(want), s.NotSent+s.Failed, errs)
		require.Equal(t, slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(r.marks())))
	})
}

func TestFrameworkJobsWithIDsStayInDoubtAfterALoss(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		input, _ := markedJobs(100, func(line int) string { return fmt.Sprintf(`,"id":"j%d"`, line) })
		flags := []string{"--window", "10", "--resume", filepath.Join(t.TempDir(), "state"), file(t, input)}
		p := start(t, append([]string{"submit", "--to", r.to, "--max-backlog", "15"}, flags...)...)
		awaitPause(t, p, 20)
		require.NoError(t, p.Process.Kill())
		p.end(t)
		r.server.Text("FLUSHALL")
		s, errs := r.submit("", flags...)
		require.Contains(t, s.Error, "may have lost 20 acknowledged jobs", errs)
		s, errs = r.submit("", flags...)
		require.EqualValues(t, 20, s.Maybe, errs)
		require.Len(t, r.jobs(), 80)
	})
}

// The lane that finds the loss stops Sidekiq's other lane too, whose key must stay for the audit.
func TestALossInOneLaneOfSidekiqSparesTheOther(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "sidekiq")
	const now, due = `{"payload":1}` + "\n", `{"payload":1` + dueLater + "}\n"
	await := func(done func() bool) { require.Eventually(t, done, time.Minute, time.Millisecond) }
	awaitJobs := func(n int) { await(func() bool { return r.server.Int("LLEN", r.list) == n }) }
	var restore func()
	s, errs := stepped(t, []string{"--to", r.to, "--resume", filepath.Join(t.TempDir(), "state"), file(t, due+now+pause+now+pause+now+pause+now)},
		func() { awaitJobs(1); restore = snapshot(t, r.server) },
		func() { awaitJobs(2); restore() },
		func() { awaitJobs(2); time.Sleep(200 * time.Millisecond) }) // time for the other lane to stop; the test passes without it
	require.Contains(t, s.Error, "probably in a failover: lines 4", errs)
	require.NotContains(t, errs, "vanished")
	require.EqualValues(t, 1, *s.Lost)
}

func TestAValueInAnUnnamedColumnCannotShiftArguments(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "celery")
	r.to += "&args=list"
	s, errs := r.submit("name,,mail,\nann,x,a@b,\nbob,,b@b,\n", "--format", "csv")
	require.Equal(t, exitFailed, s.Exit)
	require.Contains(t, errs, "1 not sent: payload: the row has a value in a column without a name")
	require.Equal(t, []string{`[["bob","b@b"],{},{}]`}, r.jobs())
}

// awaitPause reads the progress lines of p until one reports a pause for that many waiting jobs.
func awaitPause(t *testing.T, p *jobsubProcess, waiting int) {
	for range 20 {
		line, err := p.errs.ReadString('\n')
		require.NoError(t, err)
		if strings.Contains(line, fmt.Sprintf("paused: %d waiting, over --max-backlog", waiting)) {
			return
		}
	}
	t.Fatal("no pause")
}

func TestMaxBacklogFollowsTheWorkers(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	input, _ := markedJobs(600, noFields)
	p := start(t, "submit", "--to", "redis://"+s.Addr()+"?list=jobs", "--max-backlog", "90", "--window", "20", file(t, input))
	awaitPause(t, p, 100)
	for taken := 0; taken < 600; {
		popped := s.Int("EVAL", "local n = redis.call('LLEN', 'jobs') if n > 90 or n + ARGV[1] == 600 then redis.call('DEL', 'jobs') return n end return 0", "0", fmt.Sprint(taken))
		require.LessOrEqual(t, popped, 110)
		taken += popped
	}
	code, errs := p.end(t)
	require.Zero(t, code, errs)
}

func TestMistakesInFrameworkTargetsShowEarly(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for query, want := range map[string]string{
		"sidekiq=mail":                                        "sidekiq= needs task=",
		"sidekiq=a&rq=b&task=t":                               "sidekiq and rq are both given",
		"list=a&rq=b&task=t":                                  "rq and list are both given",
		"list=a&task=t":                                       "for the queue of a framework",
		"sidekiq=a&task=t&args=named":                         "want one or list, for Sidekiq",
		"asynq=a&task=t&args=list":                            "takes the payload whole",
		"celery=a&task=t&prefix=x":                            "unknown parameter prefix",
		"rq=a&task=t&json=maybe":                              "want true or false",
		"rq=a&task=%20":                                       "task: must be UTF-8 text",
		"bullmq=a:b&task=t":                                   "bullmq: must have no colon",
		"sidekiq=a&task=t&activejob=true&class_retry=true":    "class_retry: has no effect with ActiveJob",
		"celery=a&task=t&tries=2":                             "tries: Celery has no such setting",
		"sidekiq=a&task=t&job_timeout=1m":                     "job_timeout: Sidekiq has no such setting",
		"rq=a&task=t&job_timeout=900":                         "want a duration with its unit",
		"rq=a&task=t&priority=3":                              "unknown parameter priority",
		`celery=a&task=t&priority_sep=\x06\x16`:               "as %06%16",
		"celery=a&task=t&priority=5":                          "priority: must be 0, 3, 6 or 9",
		"celery=a&task=t&priority=5&priority_sep=: --rate -1": "must be among the priority_steps",
		"rq=a&task=t --queue b":                               `the target is the queue "a"`,
		"rq=a&task=t --ids always":                            "RQ allows no colon",
		"rq=a&task=t --retries 1":                             "want neither --retries nor --no-retry",
		"rq=a&task=t --replace":                               "--replace needs jobd",
		"rq=a&task=t --max-backlog -1":                        "want at least 0",
		"stream=a --max-backlog 1":                            "--max-backlog is for Redis lists",
		"list=queue:mail --rate -1":                           "use sidekiq=mail&task=",
		"list=rq:queue:mail --rate -1":                        "use rq=mail&task=",
		"list=bull:mail:wait --rate -1":                       "use bullmq=mail&task=",
		"list=asynq:{mail}:pending --rate -1":                 "use asynq=mail&task=",
		"set=":                                                "set has no value",
		"set=a{b}":                                            "set: must have no brace",
		"set=a&queue={b}":                                     "queue: must have no brace",
		"set=a&queue=":                                        "queue has no value",
		"set=a&task=%20":                                      "task: must be UTF-8 text",
		"set=a&stream=b":                                      "set and stream are both given",
		"set=a&args=list":                                     "takes the payload whole",
		"set=a&queue=c --queue b":                             "leave out the target's queue=",
		"set=a --queue {b}":                                   "must have no brace",
		"set=a --max-queues 0":                                "want at least 1",
		"set=a&queue=c --max-queues 5":                        "without queue=",
		"set=a --idempotent=false":                            "want no --idempotent=false",
		"queue=a":                                             "for a set of queues, set, with queue",
	} {
		code, _, errs := jobsub(`{"payload":1}`, append([]string{"submit", "--to"}, strings.Fields("redis://"+s.Addr()+"?"+query)...)...)
		require.Equal(t, exitFailed, code, query)
		require.Contains(t, errs, want)
	}
	to := "redis://" + s.Addr() + "?rq=a&task=t"
	for _, args := range [][]string{{"bench", "--with-ids", to}, {"demo", "--root", filepath.Dir(file(t, "a")), "--to", to}} {
		code, _, errs := jobsub("", args...)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "not for the queue of a framework")
	}
	require.Zero(t, s.Int("DBSIZE"))
}

func TestFrameworksOnACluster(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	for query, refusal := range map[string]string{
		"sidekiq=a": "does not work on Redis Cluster", "celery=a": "does not work on Redis Cluster", "rq=a": "does not work on Redis Cluster",
		"bullmq=a": "needs a hash tag", "bullmq=a&prefix={b}": "", "bullmq=a&prefix={b}&priority=7": "",
		"celery=a&key_prefix={c}&priority=9": "", "asynq=a": "", "set=s&queue=a": "",
		"rq=a&prefix=app": "does not work on Redis Cluster", "rq=a&prefix={r}": "",
	} {
		code, out, errs := jobsub("", "submit", "--to", "redis://"+nodes.Master(0).Addr()+"?task=t&"+query, "--verify", "--max-backlog", "9",
			"--resume", filepath.Join(t.TempDir(), "state"), file(t, `{"payload":1}`))
		require.Contains(t, errs, refusal)
		require.Equal(t, refusal == "", code == 0, errs)
		require.Equal(t, refusal == "", strings.Contains(out, "accepted=1 answered=1"), out)
	}
}
