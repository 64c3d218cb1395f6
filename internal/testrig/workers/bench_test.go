package workers

import (
	"bytes"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

var (
	benchPairs = flag.Int("pairs", 6, "runs of each contender in BenchmarkSpeed")
	benchJobs  = flag.Int("n", 100_000, "jobs in each of our benchmark runs, in whole thousands")
)

const (
	fileJobs = 1000 // lines of the file "jobs", and jobs in a batch of the frameworks' clients
	cutJobs  = 20_000
	cutCount = 5
	// longBatch is the time for which a batch should block the server at most.
	longBatch = 5 * time.Millisecond
)

// links are the round trips at which BenchmarkSpeed runs.
var links = []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond}

// natives describes the fastest way to enqueue that each framework has released. A slow one gets
// only a share of the jobs on each of the links, so that no run takes long.
var natives = map[*framework]struct {
	way    string
	shares []float64
}{
	sidekiq: {"push_bulk", []float64{0.5, 0.3, 0.15}},
	celery:  {"apply_async on one producer", []float64{0.03, 0.003, 0.0005}},
	asynq:   {"Enqueue from 64 goroutines", []float64{0.5, 0.2, 0.04}},
	bullmq:  {"addBulk", []float64{0.3, 0.15, 0.08}},
	rq:      {"enqueue_many", []float64{0.1, 0.06, 0.04}},
}

// jobFile returns lines of JSON of about 220 bytes each.
func jobFile() (file []byte) {
	random := rand.New(rand.NewPCG(1, 1))
	words := strings.Fields("parcel delivered receipt, late résumé kindly check the payment regards today staff")
	for user := range fileJobs {
		note := make([]string, 20)
		for i := range note {
			note[i] = words[random.IntN(len(words))]
		}
		file = fmt.Appendf(file, `{"user":%d,"email":"u%[1]d@example.com","template":"welcome","note":%q}`+"\n",
			100_000+user, strings.Join(note, " "))
	}
	return file
}

// benchmarkEach prints the line that measure returns for the newest version of each framework.
func benchmarkEach(b *testing.B, measure func(r *rig) string) {
	skipIfNone(b, newest())
	require.GreaterOrEqual(b, *benchJobs, fileJobs, "-n")
	var lines []string
	for _, in := range newest() {
		b.Run(in.String(), func(b *testing.B) {
			r := startRig(b, in)
			r.settings.Volume = true
			r.write("jobs", jobFile())
			var line string
			for b.Loop() {
				line = measure(r)
			}
			lines = append(lines, fmt.Sprintf("%-14s %s", in, line))
		})
	}
	fmt.Printf("\n%s\n\n", strings.Join(lines, "\n"))
}

// fill enqueues about n jobs on the emptied server, and returns how many that were per second. It
// leaves the commands that took a millisecond in SLOWLOG.
func (r *rig) fill(p *program, n int) float64 {
	passes, lines := max(1, n/fileJobs), min(max(1, n), fileJobs)
	r.write("jobs", bytes.Join(bytes.SplitAfter(jobFile(), []byte("\n"))[:lines], nil)) // a feeder has read it whole already
	r.server.Text("FLUSHALL")
	r.server.Text("CONFIG", "SET", "slowlog-log-slower-than", "1000")
	r.server.Text("CONFIG", "SET", "slowlog-max-len", "100000")
	r.server.Text("SLOWLOG", "RESET")
	start := time.Now()
	errors := ask[int](p, request{Op: "bulk", Passes: passes})
	took := time.Since(start)
	require.Zero(r.tb, errors)
	require.Equal(r.tb, passes*lines, r.server.Int("LLEN", r.list))
	return float64(passes*lines) / took.Seconds()
}

func (r *rig) slowCommands() (durations []time.Duration) {
	entries, err := r.server.Do("SLOWLOG", "GET", "100000")
	require.NoError(r.tb, err)
	for _, entry := range entries.([]any) {
		durations = append(durations, time.Duration(entry.([]any)[2].(int64))*time.Microsecond)
	}
	return durations
}

func median(samples []float64) float64 {
	s := slices.Sorted(slices.Values(samples))
	return (s[len(s)/2] + s[(len(s)-1)/2]) / 2
}

// BenchmarkSpeed alternates between package enqueue, jobsub and the framework's client. Only jobsub pays for
// its start. All begin with lines of JSON, which the framework's client must parse unless it is asynq's.
func BenchmarkSpeed(b *testing.B) {
	for i, link := range links {
		b.Run(fmt.Sprint("link=", link), func(b *testing.B) {
			benchmarkEach(b, func(r *rig) string {
				r.settings.Addr = relay.WithLatency(r.tb, r.server.Addr(), link)
				theirJobs := int(natives[r.framework].shares[i] * float64(*benchJobs))
				return fmt.Sprintf("at %2d ms: %s", link.Milliseconds(), r.compareSpeed(theirJobs))
			})
		})
	}
}

// compareSpeed gives the framework's client that many jobs in each run.
func (r *rig) compareSpeed(theirJobs int) string {
	passes := *benchJobs / fileJobs
	r.write("many", slices.Repeat(jobFile(), passes))
	feeder := r.startFeeder()
	r.fill(feeder, fileJobs)
	r.fill(r.client(), min(theirJobs, fileJobs))
	var ours, jobsub, resumable, theirs []float64
	var slow []time.Duration
	runs := []func(){
		func() { ours, slow = append(ours, r.fill(feeder, *benchJobs)), append(slow, r.slowCommands()...) },
		func() { jobsub = append(jobsub, r.submitMany(passes*fileJobs)) },
		func() {
			resumable = append(resumable, r.submitMany(passes*fileJobs, "--resume", filepath.Join(r.tb.TempDir(), "state")))
		},
		func() { theirs = append(theirs, r.fill(r.client(), theirJobs)) },
	}
	for round := range *benchPairs {
		for turn := range runs {
			runs[(round+turn)%len(runs)]()
		}
	}
	longest := "under 1ms"
	if len(slow) > 0 {
		longest = slices.Max(slow).Round(100 * time.Microsecond).String()
	}
	long := slices.DeleteFunc(slow, func(d time.Duration) bool { return d <= longBatch })
	return fmt.Sprintf("%s %.2fk jobs/s; enqueue %s, longest batch %s, %d above %s; jobsub %s, with --resume %s",
		natives[r.framework].way, median(theirs)/1000, describeRatio(ours, theirs), longest, len(long), longBatch,
		describeRatio(jobsub, theirs), describeRatio(resumable, theirs))
}

// describeRatio returns the median of the rates in ours, and of their ratios to theirs. The range of n
// ratios contains their true median with the probability 1 - 2^(1-n).
func describeRatio(ours, theirs []float64) string {
	var ratios []float64
	for i := range ours {
		ratios = append(ratios, ours[i]/theirs[i])
	}
	return fmt.Sprintf("%.0fk, ratio %.1f (%.0f%% interval %.1f to %.1f)",
		median(ours)/1000, median(ratios), 100*(1-math.Pow(2, float64(1-len(ratios)))), slices.Min(ratios), slices.Max(ratios))
}

// BenchmarkCuts loses a reply each time that another sixth of the jobs is stored. The surplus is
// the length of the queue less the number of jobs.
func BenchmarkCuts(b *testing.B) {
	benchmarkEach(b, func(r *rig) string {
		measure := func(start func() *program) string {
			r.server.Text("FLUSHALL")
			var c cutter
			witness, next := r.server.Witness(), int64(1)
			c.cutWhen(func() func() bool {
				return func() bool {
					length, err := witness.Do("LLEN", r.list)
					if !assert.NoError(r.tb, err) || next > cutCount || length.(int64) < next*cutJobs/(cutCount+1) {
						return false
					}
					next++
					return true
				}
			})
			r.settings.Addr, r.theirs = c.relayTo(r.tb, r.server.Addr()).Addr(), nil
			errors := ask[int](start(), request{Op: "bulk", Passes: cutJobs / fileJobs})
			return fmt.Sprintf("%d cuts, %d errors, surplus %d", c.cuts(), errors, r.server.Int("LLEN", r.list)-cutJobs)
		}
		return fmt.Sprintf("of %d jobs, ours: %s; its client: %s", cutJobs, measure(r.startFeeder), measure(r.client))
	})
}

func BenchmarkMemory(b *testing.B) {
	benchmarkEach(b, func(r *rig) string {
		var peaks []string
		for _, n := range []int{*benchJobs, 10 * *benchJobs} {
			feeder := r.startFeeder()
			r.fill(feeder, n)
			peak, err := feeder.PeakRSS()
			require.NoError(r.tb, err)
			feeder.stop()
			peaks = append(peaks, fmt.Sprintf("%d MiB for %d jobs", peak>>20, n))
		}
		return "our peak memory: " + strings.Join(peaks, ", ")
	})
}
