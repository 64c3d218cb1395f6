package main

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// sampleRun returns a benchmark run of three rounds with made-up results. This library's CPU time
// and throughput are both 0.9 times those of the best other client. The figures of the baseline
// (another build of this library) are half of this library's.
func sampleRun() *run {
	r := &run{options: options{rounds: 3, baseline: "v1"}, loads: clientLoads, disturbances: []float64{1}, results: results{}}
	for _, l := range r.loads {
		for _, v := range []float64{0.99, 1, 1 / 0.99} {
			round := map[string]result{baseline: {rate: 45, cpu: 450}}
			for _, c := range l.contenders {
				round[c.name] = result{rate: 100, cpu: 1000}
			}
			round[l.subject()] = result{rate: 90 * v, cpu: 900 * v}
			r.results.add(l, round)
		}
	}
	return r
}

func TestDiagnosticsReportTargetVerdictsAndBaselineRatios(t *testing.T) {
	r := sampleRun()
	text := r.diagnostics()
	require.Contains(t, text, "| C: CPU, geometric mean of ten loads | 0.90 (0.88–0.92) | 0.85: **missed** | 0.70: **missed** |")
	require.Contains(t, text, "| 1: throughput, one caller on a 0.5 ms link | 0.90 (0.88–0.92) | 0.56: met | 0.95: **missed** |")
	require.Contains(t, text, "| 8 callers | 2.00 (1.95–2.05) **worse** | 2.00 (1.95–2.05) better |")
	r.options.peers = "rueidis"
	require.NotContains(t, r.diagnostics(), "missed")
}

func TestPublishReplacesMarkedText(t *testing.T) {
	r := sampleRun()
	r.options.root = t.TempDir()
	path := func(name string) string { return filepath.Join(r.options.root, name) }
	write := func(name, text string) { require.NoError(t, os.WriteFile(path(name), []byte(text), 0o644)) }
	read := func(name string) string {
		text, err := os.ReadFile(path(name))
		require.NoError(t, err)
		return string(text)
	}
	const page = "before\n<!-- make peers: begin -->\nstale\n<!-- make peers: end -->\nafter\n"
	for _, name := range []string{chartFile, rawTables} {
		require.NoError(t, os.MkdirAll(filepath.Dir(path(name)), 0o755))
	}
	write(manual, page)
	write(rawTables, page)

	require.NoError(t, r.publish(r.sections()))
	rows := map[string]string{manual: "mean of ten loads | 0.90 (0.88–0.92) |\n", rawTables: "| 8 callers | 900 | 1000 | 1000 | 1000 | 1000 | 1000 | 1000 | 0.90 (0.88–0.92) |\n"}
	for name, row := range rows {
		require.Contains(t, read(name), row)
		require.Equal(t, 1, strings.Count(read(manual)+read(rawTables), row))
		require.Regexp(t, `(?s)^before\n.*after\n$`, read(name))
		require.NotRegexp(t, "stale|missed|baseline", read(name))
	}
	require.NoError(t, xml.Unmarshal([]byte(read(chartFile)), new(struct{})))

	write(manual, "plain\n")
	require.ErrorIs(t, r.publish(r.sections()), errNoMarkers)
}
