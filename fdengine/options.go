package fdengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// Options configure an Engine. Zero fields take the stated default, negative ones mean none (where
// "none" is stated). Protocol and Leaser are required.
type Options struct {
	Protocol func() Protocol // a new framer and judge per session
	Leaser   pool.Leaser     // where connections come from
	Rerouter Rerouter        // which engine serves what this one cannot; nil: a Reroute is the answer
	Ping     func() Command  // makes the command of Ping and of the idle ping; nil: no pings

	// Window bounds what is written and unanswered, Queue what waits beyond that. A caller who
	// finds no room waits, first come first served; TrySubmit does not.
	Window      int // commands; default 65,536
	WindowBytes int // encoded; default 64 MiB
	Queue       int // commands; default 65,536
	QueueBytes  int // encoded; default 64 MiB

	ReadTimeout  time.Duration // without a whole reply while one is due; default 5 s, negative = none
	WriteTimeout time.Duration // without an accepted byte, seen after one to two of it; default 5 s, negative = none
	PingEvery    time.Duration // ping a connection idle this long; default 30 s, negative = none
	IdleRelease  time.Duration // Put a connection idle this long; default none, at least 30 s
	MaxHold      time.Duration // Put a connection held this long, for tokens that expire; default none, at least 1 s

	Budget     int           // sends of a command that may have run, beyond the first; default 3, negative = none
	BackoffMin time.Duration // pause after a failed attempt to get an answer, full jitter; default 10 ms
	BackoffMax time.Duration // default 500 ms
	MaxOutage  time.Duration // how long commands wait for a server that gives no answer, or only "later"; default 30 s, but 5 s while none was ever reached; negative = for ever
	MaxRequest int           // bytes of one encoded request; default 512 MiB
	MaxReply   int           // bytes of one reply; default 512 MiB

	Gate     func(ctx context.Context, cmd Command) error // may veto on the caller's goroutine, before queueing; NotSent
	Observer Observer
	OnPush   func(frame []byte) // push frames, on the reader's goroutine; frame valid during the call
	Logger   *pool.Logger       // outages and panics; nil = silent. Share it with the pool behind Leaser

	// OnReply receives the encoded request of each command whose reply has arrived, before the reply
	// is judged or delivered, even if the caller has left. It runs on the reader's goroutine and must
	// not block, or modify or keep request. A panic cuts the connection.
	OnReply func(request []byte)
}

const (
	maxFrame = 2<<30 - 1
	maxBytes = 1 << 40
	maxCount = 1 << 30 // of commands and sends
)

// Validate reports every fault of the options at once, each with its value and its bound; nil when
// New would take them.
func (o Options) Validate() error { return o.complete() }

// complete reports the faults of o and fills in the defaults. Negative fields, where they mean none,
// become 0.
func (o *Options) complete() error {
	var faults []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf("fdengine: "+format, args...))
		}
	}
	fault(o.Protocol == nil, "Protocol is required")
	fault(o.Leaser == nil, "Leaser is required")
	for _, f := range []struct {
		name           string
		v              *int
		def, low, high int
	}{
		{"Window", &o.Window, 65536, 1, maxCount},
		{"WindowBytes", &o.WindowBytes, 64 << 20, 1, maxBytes},
		{"Queue", &o.Queue, 65536, 1, maxCount},
		{"QueueBytes", &o.QueueBytes, 64 << 20, 1, maxBytes},
		{"MaxRequest", &o.MaxRequest, 512 << 20, 1, maxFrame},
		{"MaxReply", &o.MaxReply, 512 << 20, 1, maxFrame},
		{"Budget", &o.Budget, 3, math.MinInt, maxCount},
	} {
		fault(*f.v != 0 && *f.v < f.low, "%s is %d, must be at least %d", f.name, *f.v, f.low)
		fault(*f.v > f.high, "%s is %d, must be at most %d", f.name, *f.v, f.high)
		*f.v = max(cmp.Or(*f.v, f.def), 0)
	}
	fault(o.BackoffMin < 0, "BackoffMin is %v, must not be negative", o.BackoffMin)
	fault(o.BackoffMax < 0, "BackoffMax is %v, must not be negative", o.BackoffMax)
	for _, f := range []struct {
		name     string
		v        *time.Duration
		def, low time.Duration
	}{
		{"ReadTimeout", &o.ReadTimeout, 5 * time.Second, time.Millisecond},
		{"WriteTimeout", &o.WriteTimeout, 5 * time.Second, time.Millisecond},
		{"PingEvery", &o.PingEvery, 30 * time.Second, 10 * time.Millisecond},
		{"IdleRelease", &o.IdleRelease, 0, 30 * time.Second},
		{"MaxHold", &o.MaxHold, 0, time.Second},
		{"MaxOutage", &o.MaxOutage, 30 * time.Second, 0},
		{"BackoffMin", &o.BackoffMin, 10 * time.Millisecond, 0},
		{"BackoffMax", &o.BackoffMax, 500 * time.Millisecond, 0},
	} {
		fault(*f.v > 0 && *f.v < f.low, "%s is %v, must be at least %v (or negative for none)", f.name, *f.v, f.low)
		*f.v = max(cmp.Or(*f.v, f.def), 0)
	}
	fault(o.BackoffMax < o.BackoffMin, "BackoffMax is %v, must be at least BackoffMin, %v", o.BackoffMax, o.BackoffMin)
	return errors.Join(faults...)
}
