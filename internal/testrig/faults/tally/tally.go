// Package tally holds the two flags that the fault tests share: how much to do, and from which seed.
// With -faults.full they run their full counts, those of `make faults`; without it the short ones that
// belong to `make test`. It is for tests only.
package tally

import (
	"flag"
	"math/rand/v2"
)

var (
	full = flag.Bool("faults.full", false, "run the full counts, those of make faults")
	seed = flag.Uint64("faults.seed", 1, "seed of everything that is random in the fault tests")
)

// Full reports whether the full counts are wanted.
func Full() bool { return *full }

// Seed is the seed of this run.
func Seed() uint64 { return *seed }

// Rand is a source that depends on the seed of the run and on stream, so that tests do not share one.
func Rand(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(*seed, stream)) }

// Count chooses between the short and the full count of a loop.
func Count(short, long int) int {
	if *full {
		return long
	}
	return short
}
