package seams

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/process"
)

// A promise is what a load guarantees for each job.
type promise uint8

const (
	exactlyOnce promise = iota
	atMostOnce          // a job may be reported as maybe executed; every other one is stored
	atLeastOnce
)

// A load is a row that runs jobsub. With --resume, it runs jobsub again after the fault.
type load struct {
	target  string // the URL's parameter: list, stream, sidekiq or bullmq
	ids     bool
	flags   string
	trigger string // by default, a job in the middle of the input
	promise promise
}

const loadJobs = 200

var jobsubRows = map[string]row{
	"jobsubList":         load{target: "list", flags: "--idempotent=false", promise: atMostOnce}.run,
	"jobsubListResume":   load{target: "list", flags: "--idempotent=false --resume", promise: atMostOnce}.run,
	"jobsubStreamResume": load{target: "stream", flags: "--idempotent=false --resume", promise: atMostOnce}.run,
	"jobsubRetries":      load{target: "list", flags: "--idempotent=false --retries 8", promise: atLeastOnce}.run,
	"jobsubNoRetry":      load{target: "list", ids: true, flags: "--idempotent=false --no-retry", promise: atMostOnce}.run,
	"jobsubIDs":          load{target: "stream", ids: true, flags: "--idempotent=false"}.run,
	"jobsubIDsResume":    load{target: "list", ids: true, flags: "--idempotent=false --resume"}.run,

	"jobsubIdempotent":    load{target: "list", flags: "--idempotent --resume"}.run,
	"jobsubIdempotentIDs": load{target: "stream", ids: true, flags: "--idempotent --resume"}.run,
	"jobsubReplicas":      load{target: "stream", flags: "--replicas 1"}.run,
	"jobsubReplicasIDs":   load{target: "list", ids: true, flags: "--replicas 1"}.run,
	"jobsubSidekiq":       load{target: "sidekiq", flags: "--resume"}.run,
	"jobsubBullMQ":        load{target: "bullmq", flags: "--verify"}.run,

	"jobsubAtStart":   load{target: "stream", trigger: "XREVRANGE"}.run,
	"jobsubAtBacklog": load{target: "list", flags: "--idempotent --max-backlog 1000", trigger: "LLEN"}.run,
	"jobsubAtVerify":  load{target: "stream", flags: "--verify", trigger: "\nXRANGE"}.run,
}

func (l load) run(s *seam) {
	dir := s.TempDir()
	parameters, key := l.destination(s)
	report := filepath.Join(dir, "report")
	args := []string{
		"submit", l.writeInput(s, dir), "--to", s.url + "&" + parameters,
		"--window", "16", "--max-outage", patience.String(), "--report", report,
	}
	for flag := range strings.FieldsSeq(l.flags) {
		args = append(args, flag)
		if flag == "--resume" {
			args = append(args, filepath.Join(dir, "state"))
		}
	}

	s.network.arm(cmp.Or(l.trigger, jobName(loadJobs/2)))
	l.runAndCheck(s, args, report, key)
	s.await("the fault is over", s.network.over)
	if strings.Contains(l.flags, "--resume") {
		l.runAndCheck(s, args, report, key)
	}
}

// destination returns the URL's parameters for the target, and the key that gets the jobs.
func (l load) destination(s *seam) (parameters, key string) {
	switch l.target {
	case "sidekiq":
		s.skipSidekiqOnCluster()
		return "task=Deliver&sidekiq=" + s.network.name, "queue:" + s.network.name
	case "bullmq":
		return "task=deliver&bullmq=mail&prefix=" + url.QueryEscape(s.key("bull")), s.key("bull:mail:wait")
	}
	return l.target + "=" + url.QueryEscape(s.queue), s.queue
}

// writeInput writes a file whose line n has job n.
func (l load) writeInput(s *seam, dir string) (name string) {
	var input []byte
	for line := 1; line <= loadJobs; line++ {
		input = append(input, '{')
		if l.ids {
			input = fmt.Appendf(input, `"id":"id%d",`, line)
		}
		input = fmt.Appendf(input, "\"payload\":%q}\n", jobName(line))
	}

	name = filepath.Join(dir, "jobs.ndjson")
	require.NoError(s, os.WriteFile(name, input, 0o600))
	return name
}

// runAndCheck runs jobsub, and compares its report and its exit code with what the server has.
func (l load) runAndCheck(s *seam, args []string, report, key string) {
	jobsub, err := process.Start(exec.Command(filepath.Join(s.bin, "jobsub"), args...), report+".log")
	require.NoError(s, err)
	defer jobsub.Kill()
	code, err := jobsub.Wait(s.ctx)
	s.Log(jobsub.Output())
	require.NoError(s, err)

	fates := readReport(s, report)
	require.Equal(s, len(fates) == 0, code == 0, "exit code %d with %d reported jobs", code, len(fates))

	stored := s.stored(key)
	wrong := map[string]int{}
	for line := 1; line <= loadJobs; line++ {
		copies := stored[jobName(line)]
		if fate := fates[line]; !l.promise.allows(fate, copies) {
			wrong[fmt.Sprintf("%s, with %d copies", cmp.Or(fate, "acknowledged"), copies)]++
		}
	}
	require.Empty(s, wrong, "jobs by their outcome")
}

// allows reports whether a job may have that many copies. fate is "" if it was acknowledged.
func (p promise) allows(fate string, copies int) bool {
	if fate == "" {
		return copies == 1 || copies > 1 && p == atLeastOnce
	}
	return p == atMostOnce && fate == fdengine.MaybeExecuted.String() && copies <= 1
}

// readReport returns the fate of each line that was not acknowledged.
func readReport(s *seam, name string) map[int]string {
	text, err := os.ReadFile(name)
	if err != nil {
		assert.ErrorIs(s, err, os.ErrNotExist)
	}

	fates := map[int]string{}
	for line := range strings.Lines(string(text)) {
		var note struct {
			Line int
			Fate string
		}
		require.NoError(s, json.Unmarshal([]byte(line), &note))
		fates[note.Line] = note.Fate
	}
	return fates
}
