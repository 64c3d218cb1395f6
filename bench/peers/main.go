// Peers measures this library beside other clients: cells are loads, contenders are clients in one setting, bars are what
// must be reached. Each measurement is a client process of its own. The contenders of a cell take turns, so that
// bars compare what was measured at the same time.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"time"
)

func main() {
	var err error
	switch args := os.Args[1:]; {
	case len(args) == 2 && args[0] == "server":
		err = runServer(args[1])
	case len(args) == 6 && args[0] == "client":
		err = runClient(args[1], args[2], args[3], args[4], args[5])
	default:
		err = runAll()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

// runClient is the process of a contender in a cell. It prints its result, and writes a CPU profile to
// the file that PEERS_CPUPROFILE names.
func runClient(cellName, name, addr, spins, length string) error {
	perMicro, err := strconv.ParseFloat(spins, 64)
	d, err2 := time.ParseDuration(length)
	if err := errors.Join(err, err2); err != nil {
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
	var r any
	i := slices.IndexFunc(cells, func(c cell) bool { return c.name == cellName })
	j := slices.IndexFunc(contenders, func(who contender) bool { return who.name == name })
	k := slices.IndexFunc(stores, func(s storeOf) bool { return s.name == name })
	switch {
	case cellName == "cluster" && k >= 0:
		r, err = measureStore(stores[k], addr, perMicro, d)
	case enqueueFaults[cellName] != nil && enqueuers[name] != nil:
		r, err = measureHarm(cellName, name, d)
	case i >= 0 && j >= 0:
		r, err = measure(contenders[j], cells[i], addr, perMicro, d)
	default:
		err = fmt.Errorf("there is no cell %q or no contender %q", cellName, name)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(r)
}

// run is one run of the tool.
type run struct {
	bars     []bar
	rounds   int
	length   time.Duration // of one measurement
	spins    float64       // of a microsecond
	begun    time.Time
	results  results
	disturbs []float64 // of the machine, before each round of each cell
	failures []string
}

func runAll() error {
	quick := flag.Bool("quick", false, "short and few rounds")
	only := flag.String("bars", "", "these bars only, such as W,C")
	root := flag.String("write", "", "after a full run, write the results to docs/ below this directory")
	clustered := flag.Bool("cluster", false, "clients of a cluster instead")
	rounds := flag.Int("rounds", 0, "rounds of each load, in place of the default")
	flag.Parse()
	r := run{bars: bars, rounds: 15, length: 300 * time.Millisecond, begun: time.Now(), spins: calibrate(), results: results{}}
	if *clustered {
		r.rounds, r.length = 5, 800*time.Millisecond
	}
	if *quick {
		r.rounds, r.length = 3, 150*time.Millisecond
	}
	if *rounds > 0 {
		r.rounds = *rounds
	}
	if *quick || *only != "" && *only != producerBars { // they only print
		*root = ""
	}
	if *clustered {
		return errors.Join(r.cluster(*root), r.failed())
	}
	if *only != "" {
		ids := strings.Split(*only, ",")
		r.bars = slices.DeleteFunc(slices.Clone(bars), func(b bar) bool { return !slices.Contains(ids, b.id) })
		for _, id := range ids {
			if !slices.ContainsFunc(bars, func(b bar) bool { return b.id == id }) {
				return fmt.Errorf("unknown target %q: the ids are in cells.go", id)
			}
		}
	}
	for _, c := range cells {
		if rows := rowsOf(c, r.bars); len(rows) > 0 {
			r.cell(c, rows)
		}
	}
	var enqueued string
	if slices.ContainsFunc(r.bars, func(b bar) bool { return b.id == producerBars }) {
		enqueued = r.enqueueTable() + "\n" + r.harmTable(10*r.length)
	}
	fmt.Printf("\n%s%s\n%s\n%s\n", r.markdown(), enqueued, r.verdicts(), r.quiet())
	if *root == "" || len(r.failures) > 0 {
		return r.failed()
	}
	if *only == "" {
		if err := r.write(*root); err != nil {
			return err
		}
	}
	return fill(*root, producerCommand, r.heading(producerCommand)+enqueued)
}

func (r *run) failed() error {
	if len(r.failures) == 0 {
		return nil
	}
	return errors.New(strings.Join(r.failures, "\n"))
}

// The rounds of a slow cell.
const (
	slowRounds = 3
	slowLength = 1500 * time.Millisecond
)

// cell measures all rounds of a cell and prints its medians.
func (r *run) cell(c cell, rows []contender) {
	of := map[string][]result{}
	r.results[c.name] = of
	if c.slow {
		defer func(rounds int, length time.Duration) { r.rounds, r.length = rounds, length }(r.rounds, r.length)
		r.rounds, r.length = slowRounds, slowLength
	}
	var shared string
	if c.server != "silent" && c.server != "beanstalkd" { // a measurement changes their state
		addr, stop, err := startServer(c.server)
		if err != nil {
			r.failures = append(r.failures, err.Error())
			return
		}
		defer stop()
		shared = addr
	}
	r.turns(len(rows), func(i int) {
		who := rows[i].name
		of[who] = append(of[who], one[result](r, c.server, shared, c.name, who))
	})
	fmt.Printf("\n%-28s", c.name)
	for _, unit := range units {
		fmt.Printf("  %20s", unit)
	}
	for _, who := range rows {
		fmt.Printf("\n%-28s", who.name)
		for by := range metrics {
			fmt.Printf("  %20s", number3(r.results.median(c.name, who.name, by)))
		}
	}
	fmt.Println()
}

// turns calls f for each of n contenders in each round.
func (r *run) turns(n int, f func(i int)) {
	for round := range r.rounds {
		r.disturbs = append(r.disturbs, disturbance(r.spins))
		for i := range n {
			if round%2 == 1 { // backwards, so that nobody always comes after the same one
				i = n - 1 - i
			}
			f(i)
		}
	}
}

// one measures a contender once. A failure is noted, and its result is the zero value.
func one[R any](r *run, server, addr, cell, who string) (got R) {
	out, err := r.client(server, addr, cell, who)
	if err == nil {
		err = json.Unmarshal(out, &got)
	}
	if err != nil {
		r.failures = append(r.failures, fmt.Sprintf("%s, %s: %v", cell, who, err))
	}
	return got
}

// client runs the process of a contender and returns its output. Without an addr it starts a server.
func (r *run) client(server, addr, cell, who string) ([]byte, error) {
	if addr == "" {
		own, stop, err := startServer(server)
		if err != nil {
			return nil, err
		}
		defer stop()
		addr = own
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, os.Args[0], "client", cell, who, addr, fmt.Sprint(r.spins), r.length.String()).Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%w: %s", err, exit.Stderr[:min(len(exit.Stderr), 1000)])
	}
	return out, err
}
