package target

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

func TestOnlyARefusalCountsAsNotRun(t *testing.T) {
	notRun := []string{"UNAVAILABLE", "LOADING", "MASTERDOWN", "READONLY", "NOREPLICAS", "BUSY", "TRYAGAIN", "CLUSTERDOWN"}
	for _, code := range append(notRun, "UNCERTAIN") {
		var cmd retryingCmd
		v := cmd.Verdict([]byte("-"+code+" why\r\n"), false)
		require.Equal(t, fdengine.RetryHere, v.Then, code)
		require.Equal(t, code != "UNCERTAIN", v.Ran == fdengine.RanNo, code)
		require.Equal(t, code != "UNCERTAIN", cmd.refused, code)
	}
}
