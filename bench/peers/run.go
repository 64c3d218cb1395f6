package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"
)

// baseline is the client name for another build of this library, which is measured for comparison.
const baseline = "baseline"

// run holds the settings and results of one execution of the benchmark.
type run struct {
	options         options
	loads           []load
	baselineProgram string  // path of the benchmark built against another commit; empty if there is none
	spins           float64 // busy-loop iterations per microsecond, as measured on this machine
	begun           time.Time

	results      results
	disturbances []float64 // slowdown factors relative to an idle machine, one per round of each workload
	failures     []error
}

// measureLoads runs one round of every workload before it starts the next round. This spreads a
// workload's rounds over the whole run, so its confidence interval reflects slow changes in machine
// speed.
func (r *run) measureLoads() {
	total := r.options.roundCount()
	for round := range total {
		for _, l := range r.loads {
			if round >= l.schedule.rounds(total) {
				continue
			}
			r.disturbances = append(r.disturbances, disturbance(r.spins))
			if measured, err := r.measureRound(l); err != nil {
				r.failures = append(r.failures, fmt.Errorf("%s: %w", l.name, err))
			} else {
				r.results.add(l, measured)
			}
		}
		fmt.Fprintf(os.Stderr, "round %d of %d after %v, %d failures\n", round+1, total, time.Since(r.begun).Round(time.Second), len(r.failures))
	}
}

// measureRound measures one round of the workload l. It starts a new server and, in random order, a
// worker process for each client that has not been dropped for being too slow. The workers then
// take turns running.
func (r *run) measureRound(l load) (map[string]result, error) {
	names := r.results.remaining(l)
	if r.baselineProgram != "" {
		names = append(names, baseline)
	}
	rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })

	var addr string
	workers := map[string]*process{}
	for _, name := range names {
		// Clients share one server, except that each needs its own "silent" server: that kind
		// withholds replies and resets the connection only once.
		if addr == "" || l.server == "silent" {
			server, listening, err := startServer(l.server)
			if err != nil {
				return nil, err
			}
			defer server.stop()
			addr = listening
		}
		program, who := os.Args[0], name
		if name == baseline {
			program, who = r.baselineProgram, l.subject()
		}
		w, err := r.startWorker(program, l.name, who, addr)
		if err != nil {
			return nil, err
		}
		defer w.stop()
		workers[name] = w
	}
	measured, err := alternate(names, l.schedule, func(name string, length time.Duration) (result, error) {
		return request[result](workers[name], length)
	})
	if err != nil {
		return nil, err
	}
	for name, w := range workers {
		if err := w.stop(); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return measured, nil
}

// alternate warms up each named client, then measures them in turn for short intervals and returns
// each client's mean result. Each pass over the clients reverses their order, which cancels a
// steady drift in the machine's speed.
func alternate(names []string, s schedule, measure func(name string, length time.Duration) (result, error)) (map[string]result, error) {
	order, measured := slices.Clone(names), map[string][]result{}
	pass := func(length time.Duration) error {
		defer slices.Reverse(order)
		for _, name := range order {
			r, err := measure(name, length)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			measured[name] = append(measured[name], r)
		}
		return nil
	}
	if s.warmUp > 0 {
		if err := pass(s.warmUp); err != nil {
			return nil, err
		}
		clear(measured)
	}
	for range s.slices {
		if err := pass(s.slice); err != nil {
			return nil, err
		}
	}
	means := map[string]result{}
	for name, all := range measured {
		means[name] = meanResult(all)
	}
	return means, nil
}

func (r *run) startWorker(program, task, who, addr string) (*process, error) {
	return startProcess(program, "worker", task, who, addr, fmt.Sprint(r.spins))
}

// runScenario runs a fault-injection scenario in a new worker process. If the worker fails, the
// error is recorded in r.
func runScenario[R any](r *run, scenario, who, addr string, length time.Duration) (got R) {
	w, err := r.startWorker(os.Args[0], scenario, who, addr)
	if err == nil {
		if got, err = request[R](w, length); err == nil {
			err = w.stop()
		}
	}
	if err != nil {
		r.failures = append(r.failures, fmt.Errorf("%s: %s: %w", scenario, who, err))
	}
	return got
}
