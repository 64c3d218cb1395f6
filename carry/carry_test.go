package carry_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/carry"
)

var update = flag.Bool("update", false, "write the golden file anew")

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// forEachCall calls f with every valid Call that has a budget of at most 2.
func forEachCall(f func(carry.Call)) {
	bools := []bool{false, true}
	for _, class := range []carry.Class{carry.NoRetry, carry.Replay} {
		for _, sent := range []carry.Sent{carry.None, carry.Part, carry.Whole} {
			for _, maybe := range bools {
				for _, expired := range bools {
					for budget := range 3 {
						for charged := range budget + 1 {
							f(carry.Call{Class: class, Budget: budget, Charged: charged, Maybe: maybe, Sent: sent, Expired: expired})
						}
					}
				}
			}
		}
	}
}

// Every decision must match the table in testdata, where the policy can be reviewed and any change
// shows up as a diff.
func TestDecideMatchesGoldenTable(t *testing.T) {
	var b strings.Builder
	sent := map[carry.Sent]string{carry.None: "none", carry.Part: "part", carry.Whole: "whole"}
	forEachCall(func(c carry.Call) {
		d := carry.Decide(c)
		fmt.Fprintf(&b, "%-8v budget=%d charged=%d maybe=%-5v expired=%-5v left=%-5s -> %-17v charged=%d maybe=%v\n",
			c.Class, c.Budget, c.Charged, c.Maybe, c.Expired, sent[c.Sent], d.Next, d.Charged, d.Maybe)
	})
	golden := filepath.Join("testdata", "decisions.txt")
	if *update {
		require.NoError(t, os.MkdirAll("testdata", 0o755))
		require.NoError(t, os.WriteFile(golden, []byte(b.String()), 0o644))
	}
	want, err := os.ReadFile(golden)
	require.NoError(t, err)
	require.Equal(t, string(want), b.String())
}

func TestDecideNeverRepeatsNoRetryCommand(t *testing.T) {
	forEachCall(func(c carry.Call) {
		if d := carry.Decide(c); c.Class == carry.NoRetry && (c.Maybe || c.Sent == carry.Whole) {
			require.NotEqual(t, carry.Again, d.Next, "%+v", c)
		}
	})
}

func TestDecideEnforcesRetryBudget(t *testing.T) {
	for budget := range 5 {
		c, ran := carry.Call{Class: carry.Replay, Budget: budget}, 0
		for d := (carry.Decision{Next: carry.Again}); d.Next == carry.Again; {
			ran++
			d = carry.Decide(c)
			c.Charged, c.Maybe = d.Charged, d.Maybe
		}
		require.Equal(t, budget+1, ran)
	}
}

func TestNotSentOnlyIfCommandCannotHaveRun(t *testing.T) {
	forEachCall(func(c carry.Call) {
		require.Equal(t, c.Maybe || c.Sent == carry.Whole, carry.Decide(c).Maybe, "%+v", c)
	})
	require.Equal(t, carry.MaybeExecuted, carry.Fate(0), "the zero values are the cautious ones")
	require.Equal(t, carry.NoRetry, carry.Class(0))
	require.Equal(t, carry.Whole, carry.Sent(0))
	require.NotEqual(t, carry.Again, carry.Next(0))
}
