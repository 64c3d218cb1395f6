package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/peer"
)

// A node without a leader gives advice that depends on the cause. It suggests "jobd recover" only
// if waiting cannot restore the quorum.
func TestAdviceWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		a := c.node("a")
		up := map[string]peer.Info{"b": c.node("b").info(), "c": c.node("c").info()}
		stalled := up["b"]
		stalled.Stalled = true
		for want, answers := range map[string]map[string]peer.Info{
			"3 of 3 voters are up and electing": up,
			"2 of 3 voters are up and electing": {"b": up["b"], "c": {}},
			"the disk is stalled on b":          {"b": stalled},
			"this node reaches 1 of 3 voters":   {"c": {}},
		} {
			why := a.whyLeaderless(answers, nil)
			require.Contains(t, why, want)
			require.NotContains(t, why, "recover")
		}
		require.Contains(t, a.view(t.Context()).Advice(), "A majority is up")

		c.wipe("b")
		c.wipe("c")
		time.Sleep(severalElections)
		require.NotContains(t, c.log(), "jobd recover")
		require.Equal(t, peer.MissingAdvice, a.view(t.Context()).Advice())
		c.start("b", "c")
		time.Sleep(severalElections)
		require.ErrorContains(t, a.Ready(), "directories of")
		require.ErrorContains(t, a.Ready(), "jobd recover")
	})
}
