package main

import (
	"fmt"
	"io"
	"math"
	"runtime"
	"slices"
	"time"
)

func printMethod(to io.Writer, sample int) {
	fmt.Fprintf(to, `# jobd and NATS JetStream %s

%s, %s/%s, %d cores, %s. Three local nodes; incompressible 1 KiB jobs with ids. JetStream is a
replicated work queue with sync_interval: always and confirmed acks, reached through its first node.

On a new cluster, %d submitters that wait for each reply send a sample of at most %d jobs. The backlog is then
streamed, and as many workers run a sample of the same size at the full backlog. Restart is the time from SIGKILL of
all nodes to the next acknowledged job. The remaining jobs are then read back, so every payload is verified.

The systems alternate. Figures are medians over the rounds, and ratios are taken within a round. Memory and writes
are those of the largest node, and exclude the read-back.
`, natsVersion, time.Now().Format(time.DateOnly), runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version(), parallel, sample)
}

// row is one metric of the report. It may set one target for jobd: a minimum ratio to JetStream's
// result, or a maximum value.
type row struct {
	name               string
	value              func(result) float64
	minRatio, maxValue float64
}

var rows = []row{
	{"waiting submitters, thousand jobs/s", func(r result) float64 { return r.Waiting }, 1.3, 0},
	{"streamed, thousand jobs/s", func(r result) float64 { return r.Streamed }, 0.8, 0},
	{"workers, thousand jobs/s", func(r result) float64 { return r.Workers }, 0.9, 0},
	{"peak RSS, MB", func(r result) float64 { return r.PeakMB }, 0, 800},
	{"bytes written per payload byte", func(r result) float64 { return r.Amplification }, 0, 4},
	{"restart, s", func(r result) float64 { return r.RestartSeconds }, 0, 0},
}

func printTable(to io.Writer, backlog int, ours, theirs []result) {
	fmt.Fprintf(to, "\n## Backlog: %d jobs, rounds: %d\n\n", backlog, max(len(ours), len(theirs)))
	fmt.Fprintln(to, "| | jobd | JetStream | ratio | target | verdict |\n|---|---:|---:|---:|---|---|")
	for _, r := range rows {
		own := median(len(ours), func(i int) float64 { return r.value(ours[i]) })
		other := median(len(theirs), func(i int) float64 { return r.value(theirs[i]) })
		ratio := median(min(len(ours), len(theirs)), func(i int) float64 { return r.value(ours[i]) / r.value(theirs[i]) })
		target, outcome := "-", "-"
		if r.minRatio > 0 {
			target, outcome = fmt.Sprint("ratio at least ", r.minRatio), verdict(ratio-r.minRatio)
		} else if r.maxValue > 0 {
			target, outcome = fmt.Sprint("at most ", r.maxValue), verdict(r.maxValue-own)
		}
		fmt.Fprintf(to, "| %s | %s | %s | %s | %s | %s |\n", r.name, cell(own, 1), cell(other, 1), cell(ratio, 2), target, outcome)
	}
}

// printBaseline prints a table that compares jobd with another build of it (the baseline). It
// includes the range of the ratios, which shows whether a difference exceeds the noise.
func printBaseline(to io.Writer, backlog int, ours, base []result) {
	fmt.Fprintf(to, "\n## Backlog: %d jobs, rounds: %d, against the baseline\n\n", backlog, len(base))
	fmt.Fprintln(to, "| | jobd | baseline | ratio | lowest | highest |\n|---|---:|---:|---:|---:|---:|")
	for _, r := range rows {
		own := median(len(ours), func(i int) float64 { return r.value(ours[i]) })
		other := median(len(base), func(i int) float64 { return r.value(base[i]) })
		var ratios []float64
		low, high := math.NaN(), math.NaN()
		for i := range ours {
			ratios = append(ratios, r.value(ours[i])/r.value(base[i]))
			low, high = slices.Min(ratios), slices.Max(ratios)
		}
		ratio := median(len(ratios), func(i int) float64 { return ratios[i] })
		fmt.Fprintf(to, "| %s | %s | %s | %s | %s | %s |\n", r.name, cell(own, 1), cell(other, 1), cell(ratio, 2), cell(low, 2), cell(high, 2))
	}
}

// median returns NaN if there are no values.
func median(count int, value func(i int) float64) float64 {
	if count == 0 {
		return math.NaN()
	}
	values := make([]float64, count)
	for i := range values {
		values[i] = value(i)
	}
	slices.Sort(values)
	return (values[(count-1)/2] + values[count/2]) / 2
}

func cell(value float64, decimals int) string {
	if math.IsNaN(value) {
		return "-"
	}
	return fmt.Sprintf("%.*f", decimals, value)
}

func verdict(margin float64) string {
	switch {
	case math.IsNaN(margin):
		return "not measured"
	case margin < 0:
		return "MISSED"
	}
	return "met"
}
