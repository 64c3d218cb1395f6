// Command queues benchmarks three jobd nodes against three NATS JetStream nodes that sync each
// write. Run it with make peers-jobs. It needs Linux, and keeps the data in TMPDIR.
//
// The report goes to standard output as Markdown, and progress to standard error. A lost or
// corrupt job is an error; a missed target is only reported.
package main

import (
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
	jetStreamName = "jetstream"
	natsVersion   = "v2.15.3"
)

var (
	sizes  = flag.String("sizes", "100000,1000000", "backlogs, separated by commas")
	rounds = flag.Int("rounds", 0, "rounds per backlog (default 3, and 1 above 100000 jobs)")
	sample = flag.Int("sample", 30_000, "most jobs for the waiting submitters, and for the workers")
	only   = flag.String("only", "", "run one `system`: jobd or jetstream")
	child  = flag.Int("trial", 0, "internal: measure -only once at this `backlog` and print JSON")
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
	printMethod(os.Stdout, *sample)
	for _, backlog := range backlogs {
		results := map[string][]result{}
		for range roundsAt(backlog) {
			for _, name := range systems {
				var r result
				out, err := command(ctx, self, "-only", name, "-trial", strconv.Itoa(backlog), "-sample", strconv.Itoa(*sample)).Output()
				if err == nil {
					err = json.Unmarshal(out, &r)
				}
				if err != nil {
					return fmt.Errorf("%s at %d jobs: %w", name, backlog, err)
				}
				log.Printf("%s at %d jobs: %+.4v", name, backlog, r)
				results[name] = append(results[name], r)
			}
			slices.Reverse(systems)
		}
		printTable(os.Stdout, backlog, results[jobdName], results[jetStreamName])
	}
	return nil
}

func plan() (systems []string, backlogs []int, err error) {
	if flag.NArg() > 0 || *rounds < 0 || *sample < 1 {
		return nil, nil, errors.New("want only flags, and a positive -rounds and -sample")
	}
	if systems = []string{jobdName, jetStreamName}; slices.Contains(systems, *only) {
		systems = []string{*only}
	} else if *only != "" {
		return nil, nil, fmt.Errorf("-only is %q: want one of %v", *only, systems)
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

func roundsAt(backlog int) int {
	switch {
	case *rounds > 0:
		return *rounds
	case backlog > 100_000:
		return 1
	}
	return 3
}

// command returns a command that may clean up when ctx ends.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stderr = os.Stderr
	return cmd
}
