package workers

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	benchPairs = flag.Int("pairs", 6, "pairs of runs in BenchmarkSpeed")
	benchJobs  = flag.Int("n", 100_000, "jobs in each of our benchmark runs, in whole thousands")
)

const (
	fileJobs = 1000 // lines of the file "jobs", and jobs in a batch of the frameworks' clients
	cutJobs  = 20_000
	cutCount = 5
	// longBatch is the time for which a batch should block the server at most.
	longBatch = 5 * time.Millisecond
)

// natives describes the fastest way to enqueue that each framework has released. A slow one gets
// only a share of the jobs, so that all runs take about as long.
var natives = map[*framework]struct {
	way   string
	share float64
}{
	sidekiq: {"push_bulk", 0.5},
	celery:  {"apply_async on one producer", 0.03},
	asynq:   {"Enqueue from 64 goroutines", 0.5},
	bullmq:  {"addBulk", 0.3},
	rq:      {"enqueue_many", 0.1},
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
	passes := max(1, n/fileJobs)
	r.server.Text("FLUSHALL")
	r.server.Text("CONFIG", "SET", "slowlog-log-slower-than", "1000")
	r.server.Text("CONFIG", "SET", "slowlog-max-len", "100000")
	r.server.Text("SLOWLOG", "RESET")
	start := time.Now()
	errors := ask[int](p, request{Op: "bulk", Passes: passes})
	took := time.Since(start)
	require.Zero(r.tb, errors)
	require.Equal(r.tb, passes*fileJobs, r.server.Int("LLEN", r.list))
	return float64(passes*fileJobs) / took.Seconds()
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

// BenchmarkSpeed alternates between two running processes, so neither pays for its start. Both
// begin with lines of JSON, which the framework's client must parse unless it is asynq's.
//
// The range of n ratios contains their true median with the probability 1 - 2^(1-n).
func BenchmarkSpeed(b *testing.B) {
	benchmarkEach(b, func(r *rig) string {
		feeder, native := r.startFeeder(), natives[r.framework]
		r.fill(feeder, fileJobs)
		r.fill(r.client(), fileJobs)
		var ours, theirs, ratios []float64
		var slow []time.Duration
		runs := []func(){
			func() { ours, slow = append(ours, r.fill(feeder, *benchJobs)), append(slow, r.slowCommands()...) },
			func() { theirs = append(theirs, r.fill(r.client(), int(native.share*float64(*benchJobs)))) },
		}
		for pair := range *benchPairs {
			runs[pair%2]()
			runs[1-pair%2]()
			ratios = append(ratios, ours[pair]/theirs[pair])
		}
		longest := "under 1ms"
		if len(slow) > 0 {
			longest = slices.Max(slow).Round(100 * time.Microsecond).String()
		}
		long := slices.DeleteFunc(slow, func(d time.Duration) bool { return d <= longBatch })
		return fmt.Sprintf("ours %.0fk jobs/s, %s %.1fk; ratio %.1f (%.0f%% interval %.1f to %.1f); longest batch %s, %d above %s",
			median(ours)/1000, native.way, median(theirs)/1000, median(ratios),
			100*(1-math.Pow(2, float64(1-len(ratios)))), slices.Min(ratios), slices.Max(ratios), longest, len(long), longBatch)
	})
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
