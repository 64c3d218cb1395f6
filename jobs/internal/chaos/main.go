// Command chaos runs a seeded schedule of overlapping faults against real jobd processes under load,
// and checks that every acknowledged job exists once and is run, and that a healthy majority serves.
// See docs/contributing/TESTING.md.
//
//	go run ./internal/chaos [-seed S] [-faults N] [-revert identity|lease|vote|progress|election|snooze] [-v]
//
// The last line of output is the summary. After a failure the exit code is 1 and the logs and data
// directories are kept.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
)

const timeFormat = "15:04:05.000"

type options struct {
	seed    uint64
	faults  int
	gap     time.Duration
	revert  string
	verbose bool
	resume  time.Duration // time within which a healthy majority must accept a job; see resumeLimit
}

func main() {
	o := options{resume: resumeLimit}
	flag.Uint64Var(&o.seed, "seed", rand.Uint64N(1e6), "seed of the schedule; random if omitted")
	flag.IntVar(&o.faults, "faults", 200, "minimum number of faults")
	flag.DurationVar(&o.gap, "gap", time.Second, "mean time between faults; a fault lasts up to four times as long")
	flag.StringVar(&o.revert, "revert", "", "build jobd without a `fix`: identity, lease, vote, progress, election or snooze; the run should then fail")
	flag.BoolVar(&o.verbose, "v", false, "print every fault")
	flag.Parse()
	if flag.NArg() > 0 || o.faults < 1 || o.gap <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if !chaos(ctx, o, os.Stdout) {
		os.Exit(1)
	}
}

// chaos performs one run, prints its report and returns whether it passed.
func chaos(ctx context.Context, o options, out io.Writer) bool {
	if err := jobdtest.Supported(); err != nil {
		fmt.Fprintln(out, "chaos:", err)
		return false
	}
	dir, err := os.MkdirTemp("", fmt.Sprintf("jobd-chaos-%d-", o.seed))
	if err != nil {
		fmt.Fprintln(out, "chaos:", err)
		return false
	}
	fmt.Fprintf(out, "seed %d, logs in %s\n", o.seed, dir)
	r := &run{options: o, dir: dir, out: out, ledger: newLedger()}
	err = r.execute(ctx)
	v := r.ledger.verdict()
	if len(v.counts) > 0 {
		err = errors.Join(err, errors.New(strings.Join(v.examples, "\n")))
	}
	fmt.Fprintf(out, "snoozed=%d handed_back=%d replaced=%d limit_checks=%d starvation_checks=%d\n",
		v.uses[snoozed], v.uses[handedBack], v.uses[replaced], v.uses[limitChecked], v.uses[starvationChecked])
	summary := fmt.Sprintf("chaos: seed=%d faults=%d acked=%d lost=%d duplicated=%d never_ran=%d",
		o.seed, r.injected.Load(), v.acked, v.counts[lost], v.counts[duplicated], v.counts[neverRan])
	if err != nil {
		fmt.Fprintf(out, "%v\nlogs and data are kept in %s\n%s FAILED\n", err, dir, summary)
		return false
	}
	_ = os.RemoveAll(dir)
	fmt.Fprintln(out, summary)
	return true
}
