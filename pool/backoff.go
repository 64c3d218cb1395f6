package pool

import (
	"math/rand/v2"
	"time"
)

// Backoff computes the pause between attempts of a retry loop, using exponential backoff with
// jitter. The zero value uses the defaults. A [Pool] never pauses or retries, so its callers apply
// the backoff between calls of Lease.
type Backoff struct {
	// Min is the upper bound of the first pause, whose length is random. The bound doubles after
	// each failure. The default is 10 ms.
	Min time.Duration
	Max time.Duration // upper bound of every pause; default 500 ms
}

// Pause returns how long to wait after the given number of consecutive failures. It does not sleep.
//
// At first the pause is random, so that clients that lose a server together do not reconnect
// together. It lies between 0 and min(Max, Min<<failures), inclusive. With the defaults, that is up
// to 10 ms for 0 failures, up to 20 ms for 1, and so on, up to 500 ms for 6.
//
// For failure counts beyond the first at which Min<<failures exceeds Max, the pause is exactly Max,
// because the clients are spread out by then. With the defaults, that is from 7 failures on.
func (b Backoff) Pause(failures int) time.Duration {
	if b.Min <= 0 {
		b.Min = 10 * time.Millisecond
	}
	if b.Max <= 0 {
		b.Max = 500 * time.Millisecond
	}
	bound := b.Max
	switch n := max(failures, 0); {
	case b.Min <= b.Max>>n: // Min<<n neither exceeds Max nor overflows
		bound = b.Min << n
	case n > 0 && b.Min > b.Max>>(n-1):
		return b.Max
	}
	return time.Duration(rand.Uint64N(uint64(bound) + 1))
}
