package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestAShortRunLosesNothing(t *testing.T) {
	if err := jobdtest.Supported(); err != nil {
		t.Skip(err)
	}
	if testing.Short() {
		t.Skip("takes about a minute")
	}
	var out strings.Builder
	// Relax the resume limit, because the relays may run under the race detector, or beside other
	// packages' tests. make chaos checks the real limit.
	o := options{seed: 1, faults: 40, gap: 250 * time.Millisecond, verbose: true, resume: 2 * time.Minute}
	require.True(t, chaos(t.Context(), o, io.MultiWriter(&out, t.Output())))
	require.Regexp(t, `\nsnoozed=[1-9]\d* handed_back=[1-9]\d* replaced=[1-9]\d* limit_checks=[1-9]\d* starvation_checks=[1-9]\d*\n`, out.String())
	require.Regexp(t, `\nchaos: seed=1 faults=[45]\d acked=[1-9]\d+ lost=0 duplicated=0 never_ran=0\n$`, out.String())
}

func TestTheRevertsStillApplyAndCompile(t *testing.T) {
	files, err := overlay(slices.Sorted(maps.Keys(reverts))...) // apply all reverts in one build, since building is slow
	require.NoError(t, err)
	_, err = jobdtest.Build(t.TempDir(), files)
	require.NoError(t, err)
	_, err = overlay("unknown")
	require.ErrorContains(t, err, "want identity, lease, vote, progress, election or snooze")
}

func TestTheSeedDeterminesTheSchedule(t *testing.T) {
	describe := func(seed uint64) (lines []string) {
		for _, f := range slices.Concat(schedule(options{seed: seed, faults: 200, gap: time.Second}, true)...) {
			lines = append(lines, fmt.Sprint(f.name, f.delay, f.duration, f.rand.Uint64()))
		}
		return lines
	}
	require.Equal(t, describe(1), describe(1))
	require.NotEqual(t, describe(1), describe(2))
}

func TestEveryScheduleHasEnoughFaultsAndEveryKind(t *testing.T) {
	for _, faults := range []int{1, 30, 200} {
		all := slices.Concat(schedule(options{faults: faults, gap: time.Second}, true)...)
		require.GreaterOrEqual(t, len(all), faults)
		counts := map[string]int{}
		for _, f := range all {
			counts[f.name]++
		}
		require.Equal(t, minMembers, counts[upgrade.name])
		for _, k := range slices.Concat(basicKinds, laterKinds, lastingKinds, []kind{staleMajority, killAll, cutElection(0)}) {
			require.Positive(t, counts[k.name], k.name)
		}
	}
}
