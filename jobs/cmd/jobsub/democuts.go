package main

import (
	"errors"
	"fmt"
	"net"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/cutter"
)

// maxCuts is the largest value of --cuts. It is below a job's limit of 16 retries, because one job
// may be in flight at every connection cut.
const maxCuts = 10

// minBytesPerCut is the fewest bytes that the server reads from a connection before cutting it. It
// exceeds the size of the handshake, so that a cut always interrupts jobs.
const minBytesPerCut = 1 << 10

// checkCuts validates --cuts. Only the connections of the embedded server can be cut.
func checkCuts(cuts int, embedded bool) error {
	switch {
	case cuts < 0 || cuts > maxCuts:
		return fmt.Errorf("--cuts is %d: want 0 to %d", cuts, maxCuts)
	case cuts > 0 && !embedded:
		return errors.New("--cuts works only with the embedded server: leave out --to")
	}
	return nil
}

// spreadCuts returns a listener wrapper that cuts connections the given number of times, spread
// over the bytes that the demo's jobs are estimated to take.
func spreadCuts(cuts, jobs int, files []fileInfo) func(net.Listener) net.Listener {
	const emptyPayload = len(`{"path":"","size":0,"xxh64":"0123456789abcdef"}`)
	var pathBytes int
	files = files[:min(len(files), jobs)]
	for _, f := range files {
		pathBytes += len(f.Path)
	}
	total := int64(jobs) * int64(emptyPayload+pathBytes/len(files)) // a lower bound of the bytes sent
	every := max(total/int64(cuts+1), minBytesPerCut)
	return func(l net.Listener) net.Listener { return cutter.Listener(l, cuts, every) }
}

// explainCuts adds the result of --cuts to the report of a run. It fails the run if no command was
// replayed.
func explainCuts(e *runResult) {
	if e.verdict == nil {
		return // interrupted, or failed before the read-back
	}
	if e.engine.Replays == 0 {
		e.verifyErr = errors.New("no command was replayed, so --cuts showed nothing: it needs more --jobs, and retries")
		return
	}
	times := fmt.Sprintf("%d times", e.engine.Cuts)
	if e.engine.Cuts == 1 {
		times = "once"
	}
	e.notes = append(e.notes, fmt.Sprintf(
		"the connection was cut %s in mid-run; the engine reconnected and replayed %d unanswered commands", times, e.engine.Replays))
	if a, v := e.account, e.verdict; e.err == nil && a.Answered == a.Accepted && a.Failed+v.Lost+v.Duplicated+v.Strange == 0 {
		e.notes = append(e.notes, fmt.Sprintf("all %d jobs were read back from the server, and each exists exactly once", a.Answered))
	}
}
