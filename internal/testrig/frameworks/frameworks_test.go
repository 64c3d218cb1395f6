package frameworks

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

var (
	frameworkNames = flag.String("frameworks", "sidekiq,celery,rq,bullmq", "comma-separated frameworks")
	faultNames     = flag.String("faults", "none,restart,outage,failover", "comma-separated faults")
	jobs           = flag.Int("jobs", 500, "jobs per run, besides those added during the fault")
	proxyBinary    = flag.String("fdproxy", "", "path of the fdproxy binary")
	programs       = flag.String("programs", "testdata", "directory of the producers and workers")
	keepLogs       = flag.Bool("keep", false, "keep the logs of a successful run too")
	onFailure      = flag.String("on-failure", "",
		"fdproxy's --on-failure: reply, close, or unset to omit it (default: each framework's setting)")
)

type framework struct {
	interpreter, program string
	onFailure            string // the recommended value of fdproxy's --on-failure
	poppers              int    // number of the busy worker's connections on which an interrupted pop loses the job
	unackedHash          string // key of the hash that holds delivered jobs until their visibility timeout
	// crashInJob delays the crash until the busy worker is running a job, which it signals by
	// creating the file "held". RQ survives a disconnect only while it dequeues, so its exit count
	// would otherwise be random.
	crashInJob bool
}

// frameworks describes each job framework, by name. The interpreter paths are absolute, because
// Debian's packages are visible only to Debian's interpreters, which may not be first in PATH.
var frameworks = map[string]framework{
	"sidekiq": {interpreter: "/usr/bin/ruby", program: "sidekiq_app.rb", onFailure: "reply", poppers: 5},
	"celery": {
		interpreter: "/usr/bin/python3", program: "celery_app.py", onFailure: "close",
		poppers: 1, unackedHash: "unacked",
	},
	"rq":     {interpreter: "/usr/bin/python3", program: "rq_app.py", onFailure: "close", crashInJob: true},
	"bullmq": {interpreter: "node", program: "bullmq_app.js", onFailure: "close"},
}

type fault struct {
	downtime time.Duration // time until the killed server restarts
	failover bool          // Sentinels replace the killed server
}

var faults = map[string]fault{
	"none":     {},
	"restart":  {downtime: time.Second},
	"outage":   {downtime: 20 * time.Second},
	"failover": {failover: true},
}

// summary is printed last, after the testing package's PASS or FAIL line.
var summary string

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		fmt.Print(summary)
		os.Exit(code)
	}))
}

func TestFrameworks(t *testing.T) {
	if *proxyBinary == "" {
		t.Skip("run by make frameworks")
	}
	names, chosenFaults := choose(t, *frameworkNames, frameworks), choose(t, *faultNames, faults)
	require.Contains(t, []string{"", "reply", "close", "unset"}, *onFailure, "-on-failure")
	require.GreaterOrEqual(t, *jobs, 20, "-jobs")
	logs, err := os.MkdirTemp("", "frameworks")
	require.NoError(t, err)

	fmt.Println("Counts are direct/proxied.")
	var cells, worse int
	for _, faultName := range chosenFaults {
		for _, c := range runCells(t, names, faultName, logs) {
			fmt.Println(c)
			cells++
			if len(c.regressions()) > 0 {
				worse++
				t.Fail()
			}
		}
	}
	summary = fmt.Sprintf("frameworks: cells=%d worse=%d\n", cells, worse)
	if t.Failed() || *keepLogs {
		fmt.Println("logs:", logs)
		return
	}
	require.NoError(t, os.RemoveAll(logs))
}

func choose[T framework | fault](t *testing.T, list string, known map[string]T) []string {
	names := strings.Split(list, ",")
	require.Subset(t, slices.Sorted(maps.Keys(known)), names)
	return names
}

// runCells runs the named frameworks concurrently under one fault. All servers start before any is
// killed, so that none takes over the port of another.
func runCells(t *testing.T, names []string, faultName, logs string) []cell {
	cells := make([]cell, len(names))
	var listening, finished sync.WaitGroup
	listening.Add(2 * len(names))
	for i, name := range names {
		f := frameworks[name]
		if *onFailure != "" {
			f.onFailure = *onFailure
		}
		cells[i] = cell{framework: name, fault: faultName, onFailure: f.onFailure}
		for route, out := range map[string]*outcome{"direct": &cells[i].direct, "proxied": &cells[i].proxied} {
			finished.Go(func() {
				ready := sync.OnceFunc(listening.Done)
				defer ready()
				id := name + "-" + faultName + "-" + route
				t.Run(id, func(t *testing.T) {
					r := &run{t: t, framework: f, dir: filepath.Join(logs, id), out: out}
					require.NoError(t, os.Mkdir(r.dir, 0o700))
					r.servers = startServers(t, faults[faultName], r.dir)
					if route == "proxied" {
						r.servers.startProxy(f.onFailure)
					}
					ready()
					listening.Wait()
					r.execute()
				})
			})
		}
	}
	finished.Wait()
	return cells
}
