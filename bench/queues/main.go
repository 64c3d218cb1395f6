// Command queues benchmarks three jobd nodes against three NATS JetStream nodes that sync each
// write, and optionally against another build of jobd. Run it with make peers-jobs.
// It needs Linux, and keeps the data in TMPDIR.
//
// The report goes to standard output as Markdown, and progress to standard error. A lost or
// corrupt job is an error; a missed target is only reported.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const (
	jobdName      = "jobd"
	baselineName  = "baseline"
	jetStreamName = "jetstream"
	natsVersion   = "v2.15.3"
)

var (
	sizes    = flag.String("sizes", "100000,1000000", "backlogs, separated by commas")
	rounds   = flag.Int("rounds", 3, "rounds per backlog")
	sample   = flag.Int("sample", 30_000, "most jobs for the waiting submitters, and for the workers")
	only     = flag.String("only", "", "run only these `systems`, separated by commas: jobd, baseline, jetstream")
	baseline = flag.String("baseline", "", "also run another jobd: the path of a `binary`, or a commit to build")
	child    = flag.Int("trial", 0, "internal: measure -only once at this `backlog` and print JSON")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	if runtime.GOOS != "linux" {
		return errors.New("measuring memory and writes needs Linux")
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	systems, backlogs, err := plan()
	if err != nil {
		return err
	}
	if *child > 0 {
		r, err := trial(ctx, *only, filepath.Dir(self), *child, min(*sample, *child))
		if err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(r)
	}
	if slices.Contains(systems, jetStreamName) {
		install := command(ctx, "go", "install", "github.com/nats-io/nats-server/v2@"+natsVersion)
		install.Env = append(os.Environ(), "GOBIN="+filepath.Dir(self))
		if err := install.Run(); err != nil {
			return fmt.Errorf("building nats-server: %w", err)
		}
	}
	if slices.Contains(systems, baselineName) {
		if *baseline, err = baselineBinary(ctx, *baseline, filepath.Dir(self)); err != nil {
			return fmt.Errorf("-baseline: %w", err)
		}
	}
	printMethod(os.Stdout, *sample)
	for _, backlog := range backlogs {
		results := map[string][]result{}
		for range cmp.Or(*rounds, 3) {
			for _, name := range systems {
				var r result
				out, err := command(ctx, self, "-only", name, "-trial", strconv.Itoa(backlog), "-sample", strconv.Itoa(*sample),
					"-baseline", *baseline).Output()
				if err == nil {
					err = json.Unmarshal(out, &r)
				}
				if err != nil {
					return fmt.Errorf("%s at %d jobs: %w", name, backlog, err)
				}
				log.Printf("%s at %d jobs: %+.4v", name, backlog, r)
				results[name] = append(results[name], r)
			}
			// Rotate, so that a different system runs first in the next round.
			systems = append(systems[1:], systems[0])
		}
		if len(results[baselineName]) == 0 || len(results[jetStreamName]) > 0 {
			printTable(os.Stdout, backlog, results[jobdName], results[jetStreamName])
		}
		if len(results[baselineName]) > 0 {
			printBaseline(os.Stdout, backlog, results[jobdName], results[baselineName])
		}
	}
	return nil
}

func plan() (systems []string, backlogs []int, err error) {
	if flag.NArg() > 0 || *rounds < 0 || *sample < 1 {
		return nil, nil, errors.New("want only flags, and a positive -rounds and -sample")
	}
	systems = []string{jobdName, jetStreamName}
	if *baseline != "" {
		systems = slices.Insert(systems, 1, baselineName)
	}
	if *only != "" {
		chosen := strings.Split(*only, ",")
		if slices.ContainsFunc(chosen, func(name string) bool { return !slices.Contains(systems, name) }) {
			return nil, nil, fmt.Errorf("-only is %q: want some of %v; baseline needs -baseline", *only, systems)
		}
		systems = slices.DeleteFunc(systems, func(name string) bool { return !slices.Contains(chosen, name) })
	}
	for text := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, nil, fmt.Errorf("-sizes has %q: want positive numbers", text)
		}
		backlogs = append(backlogs, n)
	}
	return systems, backlogs, nil
}

// command returns a command that receives SIGTERM instead of SIGKILL when ctx is done, so that it
// can clean up.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stderr = os.Stderr
	return cmd
}
