package fdengine

import (
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// Observer receives an engine's events, one at a time, on the goroutine that runs completions. If
// Observe blocks, completions are delayed. A panic in it is recovered and counted. Without an
// Observer the engine measures no latencies.
type Observer interface{ Observe(Event) }

// Event notifies an Observer of a change in the connection, or of commands being written, retried
// or completed. Commands that are handled together share one event. Kind determines which other
// fields are set.
type Event struct {
	Kind     EventKind
	Commands int
	Bytes    int
	Samples  []Sample // one per completed command; valid only during the call of Observe
	Addr     string
	Reason   string
	Err      error
}

// EventKind identifies the type of an Event.
type EventKind uint8

const (
	EventCompleted    EventKind = iota // commands succeeded or failed; sets Commands and Samples
	EventWrote                         // a batch is being written; sets Commands, Bytes and Addr
	EventRetried                       // commands are resent after a lost connection; sets Commands
	EventSessionStart                  // the engine began to use a connection; sets Addr
	EventSessionEnd                    // the engine gave up a connection; sets Addr, Reason and Err
	EventLeaseFailed                   // the engine could not get a connection; sets Err
)

// Sample describes one completed command. It holds the command's name rather than the Command,
// which its caller may already be reusing.
type Sample struct {
	Command string        // the command's name, such as GET, as NameOf gave it at submission
	Took    time.Duration // time from submission to outcome
	Fate    carry.Fate
	Sends   int
	Err     error
}

// NameOf returns the name of cmd for telemetry. It calls the command's SafeName() string method if
// there is one, and otherwise its Name() string method. Without either it returns "". A command
// should provide SafeName if its Name can contain user data.
func NameOf(cmd Command) string {
	switch c := cmd.(type) {
	case interface{ SafeName() string }:
		return c.SafeName()
	case interface{ Name() string }:
		return strings.ToValidUTF8(c.Name(), "?")
	}
	return ""
}
