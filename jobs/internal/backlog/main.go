// Command backlog checks jobd with a backlog much larger than its memory. Three nodes accept 256 KiB
// jobs and are killed and restarted. A fourth joins, becomes the leader and feeds the workers, which
// verify each payload. Every node must stay below 500 MB and give its disk space back.
//
//	go run ./internal/backlog [-mb 4000]
//
// It needs Linux, and six times the backlog free in TMPDIR. After a failure the exit code is 1 and
// the logs are kept.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

const (
	payloadSize = 256 << 10
	maxRSS      = 500e6
	maxLeftover = 150e6 // most bytes that a data directory may hold after the drain
)

func main() {
	mb := flag.Int64("mb", 4000, "megabytes of payloads")
	flag.Parse()
	if flag.NArg() > 0 || *mb < 1 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := check(ctx, int((*mb*1e6+payloadSize-1)/payloadSize)); err != nil {
		fmt.Fprintln(os.Stderr, "backlog: FAILED:", err)
		os.Exit(1)
	}
}

func check(ctx context.Context, count int) error {
	if err := jobdtest.Supported(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "jobd-backlog-")
	if err != nil {
		return err
	}
	if err := checkIn(ctx, dir, count); err != nil {
		return fmt.Errorf("%w\nthe logs are in %s", err, dir)
	}
	return os.RemoveAll(dir)
}

func checkIn(ctx context.Context, dir string, count int) error {
	binary, err := jobdtest.Build(dir, nil)
	if err != nil {
		return err
	}
	cluster, err := jobdtest.NewCluster(dir, binary, 4)
	if err != nil {
		return err
	}
	defer func() {
		cluster.Close()
		for _, n := range cluster.Nodes {
			_ = os.RemoveAll(n.Dir)
		}
	}()
	// Canceling ctx does not withdraw the jobs in flight, so an interrupt also closes the client.
	defer context.AfterFunc(ctx, func() { _ = cluster.Client.Close() })()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute+time.Duration(count)*100*time.Millisecond)
	defer cancel()
	r := &run{Cluster: cluster, members: cluster.Nodes[:3], count: count}
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"start", r.begin}, {"submit", r.submit}, {"kill and restart", r.restart}, {"add a member", r.addMember},
		{"make it the leader", r.electNewest}, {"drain", r.drain}, {"reclaim space", r.awaitReclaimed},
	} {
		began := time.Now()
		if err = step.do(ctx); err == nil {
			err = r.samplePeak()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Printf("%-18s %6.1f s, peak RSS %4d MB, largest directory %5d MB\n",
			step.name, time.Since(began).Seconds(), r.peak/1e6, r.largestDirectory()/1e6)
	}
	if r.peak >= maxRSS {
		return fmt.Errorf("a node used %d MB of memory: want under %v", r.peak/1e6, maxRSS/1e6)
	}
	fmt.Printf("backlog: ok: %d jobs of 256 KiB verified\n", count)
	return nil
}
