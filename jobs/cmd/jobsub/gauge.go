package main

import (
	"math"
	"os"
	"time"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// The sample of an input file ends at the first of these limits.
const (
	sampleBytes = 2 << 20
	sampleLines = 500_000
)

// gauge estimates how far a run is, from the jobs that have an outcome. The bytes that the run has read do
// not show that: its buffers may hold the whole file. One goroutine uses a gauge.
type gauge struct {
	r       *submit.Run
	in      *counted
	options submit.Options
	path    string
	bytes   int64 // size of the file; 0 if unknown
	jobs    int64 // number of jobs in the input; 0 if unknown

	sample *sample // nil until the first estimate
}

// sample is the start of the input file, read apart from the run.
type sample struct {
	lines, bytes int64
	whole        bool
}

func newGauge(w *work, r *submit.Run, in *counted) *gauge {
	return &gauge{r: r, in: in, options: w.options, path: w.input, bytes: w.bytes, jobs: w.jobs}
}

func (g *gauge) hasTotal() bool { return g.jobs > 0 || g.bytes > 0 }

// estimate is the share of a run that is done, from 0 to 1, and the time for the rest.
type estimate struct {
	share float64
	left  time.Duration
}

// estimate returns false if the size of the input is unknown, or no job has an outcome yet. The share
// includes what earlier runs have done, unless this one ends at a limit.
func (g *gauge) estimate(a submit.Account) (e estimate, ok bool) {
	settled := float64(a.Accepted - a.Unsettled())
	if settled == 0 || !g.hasTotal() {
		return e, false
	}
	done, remaining := settled+float64(a.Earlier+a.Corrupt), 0.0
	switch {
	case g.jobs > 0:
		remaining = max(0, float64(g.jobs)-done)
	case g.bytes > 0:
		jobsPerLine := float64(a.Accepted+a.Earlier+a.Corrupt) / float64(max(1, a.Lines-max(1, g.options.FromLine)+1))
		remaining = float64(a.Unsettled()) + max(0, g.totalLines()-float64(a.Lines))*jobsPerLine
	}
	if toLimit := max(0, float64(g.options.Limit)-settled); g.options.Limit > 0 && toLimit < remaining {
		done, remaining = settled, toLimit
	}
	left := min(a.Elapsed.Seconds()*remaining/settled, math.MaxInt32)
	return estimate{done / (done + remaining), time.Duration(math.Round(left)) * time.Second}, true
}

// totalLines estimates the number of the file's last line. Once the run has read more than the sample, its
// buffers are small beside that, and its own count is the better one.
func (g *gauge) totalLines() float64 {
	if g.sample == nil {
		g.sample = new(g.readSample())
	}
	s, read := *g.sample, g.in.n.Load()
	if s.whole {
		return float64(s.lines)
	}
	if read > s.bytes || s.lines == 0 {
		s.lines, s.bytes = g.r.Parsed(), read
	}
	return float64(s.lines) * float64(g.bytes) / float64(max(1, s.bytes))
}

// readSample returns the zero value if the file cannot be opened.
func (g *gauge) readSample() (s sample) {
	f, err := os.Open(g.path)
	if err != nil {
		return s
	}
	defer f.Close()
	in, o := &counted{r: f}, g.options
	o.Input.Redetect = true // find the header that the run has found
	o.Past = &state.Past{Sent: math.MaxInt64}
	for job, err := range submit.SentJobs(submit.Decode(in), o) {
		if err != nil {
			break // the run ends there too
		}
		s.lines, s.bytes = job.Line, in.n.Load()
		if s.bytes > sampleBytes || s.lines > sampleLines {
			return s
		}
	}
	s.whole = true
	return s
}
