package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestTheLedgerFindsMissingAndCorruptJobs(t *testing.T) {
	l := newLedger(2)
	l.record("0", payload(0))
	l.record("0", payload(0))
	require.ErrorContains(t, l.verdict(), "1 are missing")
	l.record("1", payload(1))
	require.NoError(t, l.verdict())
	l.record("1", payload(0))
	l.record("2", payload(2))
	require.ErrorContains(t, l.verdict(), "2 corrupt")
}

func TestBaselineTableHasTheRangeOfRatios(t *testing.T) {
	var b strings.Builder
	printBaseline(&b, 1, []result{{Waiting: 2}, {Waiting: 4}, {Waiting: 12}}, []result{{Waiting: 1}, {Waiting: 8}, {Waiting: 12}})
	require.Contains(t, b.String(), "| 4.0 | 8.0 | 1.00 | 0.50 | 2.00 |")
}

func TestVerdictsUseRatiosWithinARound(t *testing.T) {
	var b strings.Builder
	ours := []result{{Waiting: 2, PeakMB: 801}, {Waiting: 4, PeakMB: 801}, {Waiting: 12}}
	printTable(&b, 1, ours, []result{{Waiting: 1}, {Waiting: 8}, {Waiting: 6}})
	require.Contains(t, b.String(), "| 4.0 | 6.0 | 2.00 | ratio at least 1.3 | met |")
	b.Reset()
	printTable(&b, 1, ours, nil)
	require.Contains(t, b.String(), "| 4.0 | - | - | ratio at least 1.3 | not measured |")
	require.Contains(t, b.String(), "| 801.0 | - | - | at most 800 | MISSED |")
}
