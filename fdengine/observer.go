package fdengine

import (
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// Observer is told of events, one at a time, on the goroutine that runs completions: it may block,
// and other completions wait then. A panic in it is counted and harmless. Without one nothing is
// measured.
type Observer interface{ Observe(Event) }

// Event is one thing that happened, per write or read rather than per command.
type Event struct {
	Kind     EventKind
	Commands int
	Bytes    int
	Samples  []Sample // valid during the call
	Addr     string
	Reason   string
	Err      error
}

// EventKind says what an Event reports.
type EventKind uint8

const (
	EventCompleted    EventKind = iota // Samples: commands that have their outcome, on every path
	EventWrote                         // Commands and Bytes of one batch
	EventRetried                       // Commands that are sent once more after a cut
	EventSessionStart                  // Addr
	EventSessionEnd                    // Addr, Reason, Err
	EventLeaseFailed                   // Err
)

// Sample is one command that has its outcome. It names the command and does not hold it, because
// that belongs to its caller again.
type Sample struct {
	Command string        // NameOf the command at submit, such as GET
	Took    time.Duration // since submit
	Fate    carry.Fate
	Sends   int
	Err     error
}

// NameOf returns the name of cmd for telemetry: the result of its method Name() string, or "" without
// one. A command whose Name can contain user data provides a method SafeName() string, which is
// used in its place.
func NameOf(cmd Command) string {
	switch c := cmd.(type) {
	case interface{ SafeName() string }:
		return c.SafeName()
	case interface{ Name() string }:
		return strings.ToValidUTF8(c.Name(), "?")
	}
	return ""
}
