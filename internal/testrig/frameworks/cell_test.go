package frameworks

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// outcome holds the job counts, worker exits and errors of one run of a framework under a fault.
type outcome struct {
	tally
	complete   bool
	confirmed  int
	exits      int
	idleExits  int // exits of idle workers, which are also counted in exits
	errors     int // failed attempts to enqueue a job
	lateErrors int // failed attempts to enqueue a job after the server recovered
}

type cell struct {
	framework, fault, onFailure string
	direct, proxied             outcome
}

// regressions lists the ways in which the proxied run did worse than the direct run.
func (c cell) regressions() (reasons []string) {
	if !c.direct.complete || !c.proxied.complete {
		return []string{"a run did not complete"}
	}
	if lost := c.proxied.lost; len(lost) > 0 {
		reasons = append(reasons, "lost jobs such as "+lost[0])
	}
	if c.proxied.exits > c.direct.exits {
		reasons = append(reasons, "more workers exited")
	} else if c.proxied.idleExits > c.direct.idleExits {
		reasons = append(reasons, "more idle workers exited")
	}
	if c.proxied.lateErrors > 0 {
		reasons = append(reasons, "adds failed after recovery")
	}
	return reasons
}

func (c cell) String() string {
	line := fmt.Sprintf("%-7s %-8s on-failure=%s", c.framework, c.fault, c.onFailure)
	d, p := c.direct, c.proxied
	for _, count := range []struct {
		name            string
		direct, proxied int
		always          bool
	}{
		{"confirmed", d.confirmed, p.confirmed, true},
		{"lost", len(d.lost), len(p.lost), true},
		{"exits", d.exits, p.exits, true},
		{"idle-exits", d.idleExits, p.idleExits, false},
		{"add-errors", d.errors, p.errors, true},
		{"after-recovery", d.lateErrors, p.lateErrors, false},
		{"duplicates", d.duplicates, p.duplicates, false},
		{"in-flight", d.inFlight, p.inFlight, false},
		{"unacked", d.unacked, p.unacked, false},
		{"unreplicated", d.unreplicated, p.unreplicated, false},
	} {
		if count.always || count.direct+count.proxied > 0 {
			line += fmt.Sprintf(" %s=%d/%d", count.name, count.direct, count.proxied)
		}
	}
	if reasons := c.regressions(); len(reasons) > 0 {
		return line + " WORSE: " + strings.Join(reasons, "; ")
	}
	return line + " ok"
}

func TestLossesExtraExitsAndLateErrorsAreRegressions(t *testing.T) {
	direct := outcome{complete: true, exits: 1}
	require.Empty(t, cell{direct: direct, proxied: outcome{complete: true, exits: 1, errors: 9}}.regressions())
	require.NotEmpty(t, cell{proxied: outcome{complete: true}}.regressions(), "no baseline")
	for _, proxied := range []outcome{
		{},
		{complete: true, exits: 2},
		{complete: true, exits: 1, idleExits: 1},
		{complete: true, lateErrors: 1},
		{complete: true, tally: tally{lost: []string{"job-a-1"}}},
	} {
		require.Len(t, cell{direct: direct, proxied: proxied}.regressions(), 1, "%+v", proxied)
	}
}
