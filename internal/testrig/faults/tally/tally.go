// Package tally defines the two flags that fault and volume tests share: the size of the run and
// the random seed. With -faults.full, which `make faults` and `make volume` set, the tests use
// their full iteration counts. Without it they use the short counts of `make test` and
// `make test-long`. It is for tests only.
package tally

import (
	"flag"
	"math/rand/v2"
)

var (
	full = flag.Bool("faults.full", false, "run the full counts, those of make faults and make volume")
	seed = flag.Uint64("faults.seed", 1, "seed of everything that is random in the fault tests")
)

// Full reports whether -faults.full is set.
func Full() bool { return *full }

// Seed returns the value of -faults.seed.
func Seed() uint64 { return *seed }

// Rand returns a generator seeded with the run's seed and stream. Tests pass different streams to
// get independent sequences.
func Rand(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(*seed, stream)) }

// Count returns long if -faults.full is set, and short otherwise.
func Count(short, long int) int {
	if *full {
		return long
	}
	return short
}
