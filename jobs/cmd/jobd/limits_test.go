package main

import (
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/node"
)

func parseLimits(args ...string) (*limitFlags, error) {
	f, c := &flags{}, &cobra.Command{}
	f.add(c)
	return &f.limits, c.ParseFlags(args)
}

func TestLimitFlagsAcceptUnitsAndRejectInvalidValues(t *testing.T) {
	for text, want := range map[string]int64{
		"7": 7, "010B": 10, "2kb": 2000, "64M": 64 << 20, "1.5GiB": 3 << 29, "2Gi": 2 << 30, "4.1 TB": 41e11, "none": -1,
	} {
		l, err := parseLimits("--max-bytes", text, "--max-jobs", "5")
		require.NoError(t, err, text)
		require.Equal(t, node.Limits{MaxJobs: 5, MaxBytes: want}, l.Limits, text)
		child, err := parseLimits(l.args()...)
		require.NoError(t, err)
		require.Equal(t, l, child)
	}
	for _, flag := range []string{"--max-jobs", "--max-records", "--max-bytes", "--min-free"} {
		for _, text := range []string{"", "0", "-1", "1.5", "1,000", "10%", "GB", "NaN", "99999999TiB"} {
			_, err := parseLimits(flag, text)
			require.ErrorContains(t, err, flag, text)
		}
	}
}
