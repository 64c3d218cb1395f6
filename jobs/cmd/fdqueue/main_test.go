package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const password = "hunter2-secret"

// fixture is a set on a real server. Package redis is the witness.
type fixture struct {
	t      *testing.T
	server *testserver.Redis
	url    string
	set    redis.QueueWorker
}

// start returns a set whose queue acme has the retrying jobs r0 to r2, the dead jobs d0 and d1, and the scheduled
// job later. The queue beta has the retrying job r0, and the waiting job w.
func start(t *testing.T) fixture {
	server := testserver.StartRedis(t, testserver.RedisOptions{Password: password})
	c, err := redis.Open(t.Context(), redis.Options{Addr: server.Addr(), Password: password})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	f := fixture{t, server, "valkey://" + server.Addr() + "/0?set=hooks&password-file=" + writeFile(t, password), redis.QueueWorker{Client: c, Set: "hooks"}}
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: "hooks"})
	require.NoError(t, err)
	defer p.Close()
	add := func(j enqueue.Job) {
		_, err := p.Enqueue(t.Context(), j)
		require.NoError(t, err)
	}
	for _, id := range []string{"r0", "r1", "r2", "d0", "d1"} {
		add(enqueue.Job{Queue: "acme", ID: id, Task: "task-" + id, Payload: []byte("\x1b[2J\xff")})
	}
	add(enqueue.Job{Queue: "acme", ID: "later", Due: time.Now().Add(time.Hour)})
	add(enqueue.Job{Queue: "beta", ID: "r0"})

	w := f.set
	w.Handle = func(_ context.Context, j *redis.Job) error {
		if j.ID[0] == 'd' {
			return fmt.Errorf("no such user: %w", redis.ErrDoNotRetry)
		}
		return redis.RetryAfter(time.Hour, errors.New("status\t503\nfrom the gateway"))
	}
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	require.Eventually(t, func() bool {
		return f.counts("acme") == setadmin.Counts{Retrying: 3, Dead: 2, Scheduled: 1} && f.counts("beta").Retrying == 1
	}, time.Minute, 10*time.Millisecond)
	stop()
	require.NoError(t, <-stopped)
	add(enqueue.Job{Queue: "beta", ID: "w"})
	return f
}

func writeFile(t *testing.T, content string) string {
	name := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(name, []byte(content+"\n"), 0o600))
	return name
}

func (f fixture) status(queue string) redis.StreamStatus {
	s, err := f.set.Queue(queue).Status(f.t.Context())
	require.NoError(f.t, err)
	return s
}

func (f fixture) counts(queue string) setadmin.Counts {
	s := f.status(queue)
	return setadmin.Counts{Waiting: s.Waiting(), Scheduled: s.Scheduled, Running: s.Running, Retrying: s.Retrying, Dead: s.Dead}
}

func (f fixture) run(line string) (out, errOut string, code int) {
	var stdout, stderr bytes.Buffer
	code = run(append(strings.Fields(line), "--to", f.url), &stdout, &stderr)
	return stdout.String(), stderr.String(), code
}

// ok returns the output of a command that must succeed.
func (f fixture) ok(line string) string {
	f.t.Helper()
	out, errOut, code := f.run(line)
	require.Zero(f.t, code, errOut)
	return out
}

func (f fixture) fails(line, message string) {
	f.t.Helper()
	out, errOut, code := f.run(line)
	require.Equal(f.t, 1, code, "%s: %s", line, out)
	require.Contains(f.t, errOut, message, line)
	require.NotContains(f.t, errOut, password)
}

func TestFindPauseAndRerunAFailingTenant(t *testing.T) {
	f := start(t)
	require.Equal(t, `QUEUE  STATE   WAITING  SCHEDULED  RUNNING  RETRYING  DEAD
acme   active  0        1          0        3         2
beta   active  1        0          0        1         0
`, f.ok("queue list --sort failures"))
	require.Eventually(t, func() bool { return f.status("beta").Wait > 0 }, time.Minute, time.Millisecond)
	require.Regexp(t, `(?s)MAX-RATE\nbeta .*\nacme `, f.ok("queue list --sort wait --wide"))
	require.Regexp(t, `^ID .*LAST ERROR\n(r\d +acme +retrying +1 +task-r\d +- +status\\t503\n){3}$`, f.ok("job list --queue acme --retrying"))

	require.Equal(t, "paused acme\n", f.ok("queue pause acme"))
	require.True(t, f.status("acme").Paused)
	require.Equal(t, "ready 3 jobs\n", f.ok("job run --queue acme"))
	require.Equal(t, "retried 2 jobs\n", f.ok("job requeue --queue acme"))
	require.JSONEq(t, `{"result":"resumed","queue":"acme"}`, f.ok("queue resume acme --json"))

	require.False(t, f.status("acme").Paused)
	require.Equal(t, setadmin.Counts{Waiting: 5, Scheduled: 1}, f.counts("acme"))
	require.Equal(t, setadmin.Counts{Waiting: 1, Retrying: 1}, f.counts("beta"))
}

func TestShowsJobsSafelyAndExactly(t *testing.T) {
	f := start(t)
	require.Regexp(t, `(?s)queue: +acme\nstate: +retrying\n.*due: .*error: +status\\t503\n +from the gateway\npayload: +\\x1b\[2J\\xff\n$`, f.ok("job show r1"))

	var j setadmin.Job
	require.NoError(t, json.Unmarshal([]byte(f.ok("job get r0 --queue acme --json")), &j))
	require.Equal(t, "\x1b[2J\xff", string(j.PayloadBase64))
	require.Equal(t, 8, strings.Count(f.ok("job list --json"), "\n"))
	require.Equal(t, 2, strings.Count(f.ok("job list --state failed --limit 1"), "\n"))
	require.JSONEq(t, `{"name":"acme","url_name":"acme","paused":false,"waiting":0,"scheduled":1,"running":0,"retrying":3,"dead":2,
		"limits":{"max_running":0,"max_rate":0}}`, f.ok("queue show acme --json"))
}

func TestChangesJobsByID(t *testing.T) {
	f := start(t)
	require.Equal(t, "ready later\nready w\n", f.ok("job run later w"))
	require.Equal(t, "retried d0\n", f.ok("job retry d0"))
	require.Equal(t, "deleted d1\n", f.ok("job delete d1"))
	require.Equal(t, "rescheduled w\n", f.ok("job reschedule --delay 2d w"))
	f.fails("job cancel r1 missing r2", "missing: no such job")
	require.JSONEq(t, `{"result":"canceled","queue":"beta","id":"r0"}`, f.ok("job cancel --queue beta r0 --json"))

	require.Equal(t, setadmin.Counts{Waiting: 2, Retrying: 1}, f.counts("acme"))
	require.Equal(t, setadmin.Counts{Scheduled: 1}, f.counts("beta"))
}

func TestErasesOnlyTheSelectedJobs(t *testing.T) {
	f := start(t)
	require.Equal(t, "canceled 1 job\n", f.ok("job cancel --all --task task-r1"))
	require.Equal(t, "canceled 1 job\n", f.ok("job cancel --queue acme --state scheduled"))
	require.Equal(t, setadmin.Counts{Retrying: 2, Dead: 2}, f.counts("acme"))

	inAcme := f
	inAcme.url += "&queue=acme"
	require.Equal(t, "canceled 2 jobs\n", inAcme.ok("job cancel --all"))
	require.Equal(t, "deleted 2 jobs\n", f.ok("job delete --all"))
	require.Zero(t, f.counts("acme"))
	require.Equal(t, setadmin.Counts{Waiting: 1, Retrying: 1}, f.counts("beta"))

	require.Equal(t, "deleted acme\ndeleted beta\n", f.ok("queue delete --force acme beta"))
	f.fails("queue list", "has no queues")
}

func TestSubmitAndLimit(t *testing.T) {
	f := start(t)
	f.url += "&task=ship&remember=1h"
	require.Equal(t, "x\n", f.ok("job submit --queue beta --id x --tries 2 hello"))
	j, _, err := f.set.Queue("beta").Job(t.Context(), "x")
	require.NoError(t, err)
	require.Equal(t, "ship hello", j.Task()+" "+string(j.Payload()))
	f.ok("job cancel x")
	require.Contains(t, f.ok("job submit --queue beta --id x --json hello"), `"existed"`)
	f.fails("job submit --queue acme --id d0 hello", "dead")
	_, note, _ := f.run("job submit --queue Acme hello")
	require.Contains(t, note, `did you mean "acme"?`)

	f.ok("queue limit --default --max-running 3 --max-rate 5")
	require.Equal(t, "max running:  3\nmax rate:     2.5/s\n", f.ok("queue limit acme --max-rate 2.5"))
	require.Equal(t, redis.Limits{Running: 3, PerSecond: 2.5}, f.status("acme").Limits)
	require.JSONEq(t, `{"max_running":3,"max_rate":5,"is_default":true}`, f.ok("queue limit beta --json"))
	f.ok("queue pause --new gamma")
	require.True(t, f.status("gamma").Paused)
}

func TestAMistakeGetsAMessageAndChangesNothing(t *testing.T) {
	f := start(t)
	const typo = `has no queue "acne": check the name; did you mean "acme"?`
	for _, line := range []string{
		"queue list acne", "queue pause beta acne", "queue resume acne", "queue limit acne --max-rate 1", "queue delete acne",
		"job list --queue acne", "job get --queue acne r0", "job run --queue acne", "job retry --queue acne", "job cancel --queue acne --all",
		"job delete --queue acne d0", "job reschedule --queue acne --delay 1h r0",
	} {
		f.fails(line, typo)
		mistyped := f
		mistyped.url = strings.Replace(f.url, "hooks", "hoks", 1)
		mistyped.fails(line, `the set "hoks" has no queues`)
	}
	for line, message := range map[string]string{
		"job cancel r0":                     "several queues",
		"job cancel --queue acme":           "add --all",
		"job cancel --queue= --all":         "--queue is empty",
		"job cancel --all --task=":          "--task is empty",
		"job cancel --all --state=":         "want one of",
		"job cancel --all r1":               "cannot be combined",
		"job delete r1":                     "it is retrying, want dead",
		"job retry":                         "want job ids",
		"job run d0":                        "it is dead",
		"queue delete acme":                 "has 6 jobs",
		"queue delete beta":                 "has 2 jobs",
		"queue limit acme --max-running=-1": "Running",
		"queue list --sort size":            "want name",
		"queue list --to " + f.url:          "only serve",
	} {
		f.fails(line, message)
	}
	require.Equal(t, setadmin.Counts{Retrying: 3, Dead: 2, Scheduled: 1}, f.counts("acme"))
	require.Equal(t, setadmin.Counts{Waiting: 1, Retrying: 1}, f.counts("beta"))
	require.False(t, f.status("beta").Paused)

	server := "redis://:" + password + "@" + f.server.Addr()
	for query, message := range map[string]string{"": "want the URL of a set", "?set={": "brace", "?set=hooks&queu=a": "unknown parameter", "?set=a&set=b": "twice"} {
		f.url = server + query
		f.fails("queue list", message)
	}
}

func TestAClientCertificateIsACredential(t *testing.T) {
	var to target
	to.options.TLS = new(tls.Config)
	require.False(t, to.hasCredentials())
	to.options.TLS.Certificates = make([]tls.Certificate, 1)
	require.True(t, to.hasCredentials())
}

func TestProgressCountsTheQueuesAtWork(t *testing.T) {
	f := start(t)
	counts, err := setadmin.CountAll(t.Context(), f.set)
	require.NoError(t, err)
	p := newBulkProgress(counts)
	p.note("beta", redis.Retrying)(1)
	p.note("acme", redis.Retrying)
	f.ok("job cancel r1 r2")
	require.EqualValues(t, 3, p.estimate(t.Context(), f.set))
}

func TestOnlyLongWorkShowsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for took, want := range map[time.Duration]string{progressEvery / 2: "", 5 * progressEvery / 2: "fdqueue: 1s\nfdqueue: 2s\n"} {
			var out bytes.Buffer
			began := time.Now()
			stop := showProgress(t.Context(), &out, func(context.Context) string { return time.Since(began).String() })
			time.Sleep(took)
			stop()
			require.Equal(t, want, out.String())
		}
	})
}
