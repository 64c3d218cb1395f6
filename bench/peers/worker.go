package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/pprof"
	"slices"
	"strconv"
	"time"
)

// runWorker is the main function of a worker process, which runs one client library in a workload
// or a fault-injection scenario. If PEERS_CPUPROFILE is set, it writes a CPU profile to that file.
func runWorker(task, who, addr, spinsText string) error {
	spins, err := strconv.ParseFloat(spinsText, 64)
	if err != nil {
		return err
	}
	if name := os.Getenv("PEERS_CPUPROFILE"); name != "" {
		f, err := os.Create(name)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	if enqueueFaults[task] != nil && enqueuers[who] != nil {
		return answer(os.Stdin, os.Stdout, func(d time.Duration) (faultCounts, error) { return measureFaultCounts(task, who, d) })
	}
	for _, c := range clusterClients {
		if task == clusterFailover && c.name == who {
			return answer(os.Stdin, os.Stdout, func(time.Duration) (outage, error) { return measureOutage(c, addr, spins) })
		}
	}
	for _, l := range slices.Concat(singleServerLoads, wide, frameworkSweep, clusterLoads) {
		for _, c := range l.contenders {
			if l.name == task && c.name == who {
				return runContender(os.Stdin, os.Stdout, c, l, addr, spins)
			}
		}
	}
	return fmt.Errorf("there is no contender %q in %q", who, task)
}

// runContender connects the client c once. For each duration that it reads from in, it then runs
// the workload for that long and writes the measurements to out.
func runContender(in io.Reader, out io.Writer, c contender, l load, addr string, spins float64) error {
	if c.measure != nil {
		return answer(in, out, func(time.Duration) (result, error) { return c.measure(addr) })
	}
	if c.start != nil {
		m, err := c.start(addr, l)
		if err != nil {
			return err
		}
		return errors.Join(answer(in, out, m.measure), m.close())
	}
	connected, err := c.open(addr, l)
	if err != nil {
		return err
	}
	if l.serverCPU {
		connected.serverTime = func() (time.Duration, error) { return serverTime(addr) }
	}
	g := startCallers(connected, l, spins)
	return errors.Join(answer(in, out, g.measure), g.close())
}

// answer serves the parent process's requests in a benchmark worker. A request is a duration and
// its reply is the measurement, both in JSON. The worker is idle between requests and exits when
// its input closes. A failed measurement has no reply: the worker exits with the error on its
// standard error.
func answer[R any](in io.Reader, out io.Writer, measure func(time.Duration) (R, error)) error {
	requests, replies := json.NewDecoder(in), json.NewEncoder(out)
	for {
		var length time.Duration
		if err := requests.Decode(&length); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		r, err := measure(length)
		if err != nil {
			return err
		}
		if err := replies.Encode(r); err != nil {
			return err
		}
	}
}
