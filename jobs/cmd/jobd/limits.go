package main

import (
	"errors"
	"os"
	"runtime/debug"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/fdengine/fullduplex/jobs/internal/bytesize"
	"github.com/fdengine/fullduplex/jobs/internal/memlimit"
	"github.com/fdengine/fullduplex/jobs/internal/node"
)

// limitFlags are the flags that set the limits beyond which a node refuses new jobs.
type limitFlags struct{ node.Limits }

func (l *limitFlags) all() []limitFlag {
	return []limitFlag{
		{"max-jobs", &l.MaxJobs, parseCount, "refuse new jobs while `N` are waiting, delayed or running (default 10000000)"},
		{"max-records", &l.MaxRecords, parseCount, "refuse new jobs while `N` are stored, including ended ones (default: what fits in memory)"},
		{"max-bytes", &l.MaxBytes, bytesize.Parse, "refuse new jobs beyond this `SIZE` of payloads, such as 20GiB (default: up to 45% of the file system)"},
		{"min-free", &l.MinFree, bytesize.Parse, "refuse new jobs below this `SIZE` of free disk (default: a tenth of the file system, 64MiB to 1GiB)"},
	}
}

func (l *limitFlags) add(c *cobra.Command) {
	for _, f := range l.all() {
		c.Flags().Var(f, f.name, f.usage)
	}
}

// args returns the flags that give a child process the same limits.
func (l *limitFlags) args() (args []string) {
	for _, f := range l.all() {
		if *f.value != 0 {
			args = append(args, "--"+f.name, f.String())
		}
	}
	return args
}

// limitFlag is a flag whose value is a positive quantity or "none".
type limitFlag struct {
	name  string
	value *int64
	parse func(string) (int64, error)
	usage string
}

func (f limitFlag) Type() string { return "limit" }

func (f limitFlag) String() string {
	if *f.value < 0 {
		return "none"
	}
	return strconv.FormatInt(*f.value, 10)
}

func (f limitFlag) Set(text string) (err error) {
	if text == "none" {
		*f.value = -1
		return nil
	}
	if *f.value, err = f.parse(text); err == nil && *f.value <= 0 {
		return errors.New(`want at least 1, or "none" for no limit`)
	}
	return err
}

func parseCount(text string) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, errors.New(`want a whole number, or "none" for no limit`)
	}
	return n, nil
}

// limitMemory makes the garbage collector respect the memory limit of a container or service, and
// collect more often when the heap is large. GOMEMLIMIT and GOGC take precedence if they are set.
func limitMemory() {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memlimit.Budget())
	}
	if os.Getenv("GOGC") == "" {
		memlimit.PaceCollector()
	}
}
