// Peers benchmarks this library against other clients. A load is a pattern of calls, a contender is
// a client in one setting, and a target is a limit on a result. Run it with make peers;
// docs/contributing/BENCHMARKS.md describes the method.
//
// The program has four roles. The driver schedules the measurements and reports them. It starts
// itself again as a server (server.go) and as a worker for each contender (worker.go). A worker
// that is an HTTP service starts it once more, to send the requests (service_arrivals.go).
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"time"
)

func main() {
	var err error
	switch args := os.Args[1:]; {
	case len(args) == 2 && args[0] == "server":
		err = runServer(args[1])
	case len(args) == 5 && args[0] == "worker":
		err = runWorker(args[1], args[2], args[3], args[4])
	case len(args) == 4 && args[0] == "arrivals":
		err = runArrivals(args[1], args[2], args[3])
	default:
		err = runDriver(parseOptions())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

func parseOptions() (o options) {
	flag.StringVar(&o.root, "root", "../..", "the project's checkout")
	flag.BoolVar(&o.write, "write", false, "update the documents after a complete run")
	flag.BoolVar(&o.cluster, "cluster", false, "measure Redis Cluster clients")
	flag.BoolVar(&o.quick, "quick", false, "run three rounds, and only print")
	flag.IntVar(&o.rounds, "rounds", 0, "rounds of each load (default 10)")
	flag.StringVar(&o.targets, "bars", "", "measure the loads of these targets, such as W,C")
	flag.StringVar(&o.loads, "loads", "", "measure the loads whose names match this regular expression")
	flag.StringVar(&o.peers, "peers", "", "measure the peers whose names match this regular expression")
	flag.StringVar(&o.baseline, "baseline", "", "add the library at this commit as a contender")
	flag.Parse()
	return o
}

// runDriver measures the selected workloads, prints the results and updates the documentation.
func runDriver(o options) error {
	loads, err := o.selectLoads()
	if err != nil {
		return err
	}
	r := &run{options: o, loads: loads, results: results{}}
	if o.baseline != "" {
		dir, err := os.MkdirTemp("", "peers-baseline")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if r.baselineProgram, err = buildBaseline(o.root, o.baseline, ".", dir); err != nil {
			return err
		}
	}
	r.begun, r.spins = time.Now(), calibrate()
	r.measureLoads()
	sections := r.sections()
	for _, s := range sections {
		fmt.Print("\n", s.heading, s.summary, s.tables)
	}
	fmt.Print("\n", r.diagnostics())
	if len(r.failures) > 0 || !o.writes() {
		return errors.Join(r.failures...)
	}
	return r.publish(sections)
}
