package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

const errorColumnScript = `frame.onload = async () => {
  const rows = frame.contentDocument.getElementById("jobs").rows
  await see(() => rows.length > 1)
  await fetch("/seen", { method: "POST", body: JSON.stringify(Object.fromEntries([...rows].map(r => [r.cells[0].textContent, r.cells[5].textContent]))) })
}
</script>`

// The files in testdata/traces are the outputs of real programs.
func TestPageExtractsErrorLineFromStackTraces(t *testing.T) {
	f := newFixture(t)
	want := map[string]string{
		"go-deadlock":     "fatal error: all goroutines are asleep - deadlock!",
		"go-panic":        "panic: runtime error: invalid memory address or nil pointer dereference",
		"go-progress":     "panic: x",
		"go-repanic":      "panic: second",
		"java-cause":      `Exception in thread "main" java.lang.RuntimeException: import failed · Caused by: java.io.FileNotFoundException: in.csv (No such file or directory)`,
		"java-cut":        "a stack trace whose start was cut off (exit status 1)",
		"java-lines":      `Exception in thread "main" java.sql.SQLException: ERROR: duplicate key`,
		"java-plain":      `Exception in thread "main" java.lang.NumberFormatException: For input string: "12x"`,
		"node-aggregate":  "Error: b",
		"node-assert":     "AssertionError [ERR_ASSERTION]: Expected values to be strictly equal:",
		"node-cause":      "TypeError: fetch failed · [cause]: Error: bad port",
		"node-event":      "Error: connect ECONNREFUSED 127.0.0.1:1",
		"node-module":     "Error: Cannot find module 'nosuchmodule'",
		"node-plain":      "TypeError: Cannot read properties of undefined (reading 'length')",
		"node-promise":    "Error: ENOENT: no such file or directory, open 'missing.csv'",
		"node-properties": "Error: ENOENT: no such file or directory, open 'missing.csv'",
		"node-string":     "quota used up",
		"python-chained":  "ValueError: no exchange rate",
		"python-fatal":    "Fatal Python error: Segmentation fault",
		"python-group":    "OSError: disk is full",
		"python-ignored":  "ValueError: real",
		"ruby-cause":      "b.rb:4:in `rescue in <main>': bad row (IOError) · b.rb:2:in `Integer': invalid value for Integer(): \"x\" (ArgumentError)",
		"ruby-hint":       "c.rb:2:in `<main>': undefined method `lenght' for \"a\":String (NoMethodError)",
		"ruby-plain":      "a.rb:1:in `fetch': key not found: :sum (KeyError)",
		"ruby-thread":     "a.rb:13:in `block in <main>': in thread (RuntimeError)",
		"killed":          "signal: killed",
	}
	for id := range want {
		f.submit(jobs.Job{ID: id, Queue: "q", Tries: 1})
	}
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() {
		stopped <- jobs.Worker{
			Options: jobs.Options{Addrs: []string{addrOf(t, f.c)}}, Queue: "q", Lease: time.Hour,
			Handle: func(_ context.Context, j *jobs.Record) ([]byte, error) {
				if j.ID == "killed" {
					return []byte("loading rows\n"), errors.New("signal: killed")
				}
				trace, err := os.ReadFile("testdata/traces/" + j.ID + ".txt")
				return trace, cmp.Or(err, errors.New("exit status 1"))
			},
		}.Run(ctx)
	}()
	for id := range want {
		f.await(id, jobs.Failed)
	}
	cancel()
	require.NoError(t, <-stopped)
	var shown map[string]string
	require.NoError(t, json.Unmarshal([]byte(browse(t, f.c, errorColumnScript)), &shown))
	require.Equal(t, want, shown)
}

const staleDataScript = `frame.onload = async () => {
  const win = frame.contentWindow, $ = id => frame.contentDocument.getElementById(id), send = win.fetch
  const shows = (id, text) => see(() => $(id).textContent.includes(text) && $(id).textContent)
  const report = [await shows("state", "the leader is")]
  const { promise: thawed, resolve: thaw } = Promise.withResolvers()
  win.fetch = async (url, request) => {
    await thawed
    const response = await send(url, request)
    return url.pathname !== "/stats" ? response : Response.json({ ...await response.json(), nodes: ["a", "b", "c"], unreachable: ["c"] })
  }
  report.push(await shows("stale", "stale"), $("state").textContent)
  thaw()
  report.push(await shows("state", "down"))
  await see(() => !$("stale").textContent)
  await fetch("/seen", { method: "POST", body: report.join("\n") })
}
</script>`

func TestPageReportsStaleDataAndDownNodes(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{Queue: "q"})
	require.Regexp(t, `of 1 node\nThe data is stale: it is from .* ago\. The API server has not answered\.\n.* unknown\n.*1 of 3 nodes is down: c$`,
		browse(t, f.c, staleDataScript))
}
