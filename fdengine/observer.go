package fdengine

import (
	"strings"
	"time"
)

// Observer receives an engine's events, one at a time, on the goroutine that runs completions. If
// Observe blocks, completions are delayed. A panic in it is recovered and counted. Without an
// Observer the engine measures no latencies.
type Observer interface{ Observe(Event) }

// ObserverFunc adapts a function to [Observer].
type ObserverFunc func(Event)

// Observe calls f(e).
func (f ObserverFunc) Observe(e Event) { f(e) }

// Event notifies an Observer of a change in the connection, or of commands being written, retried
// or completed. Commands that are handled together share one event. Kind determines which other
// fields are set.
type Event struct {
	Kind     EventKind
	Commands int      // how many commands were completed, written or retried
	Bytes    int      // size of the batch, for EventWrote
	Samples  []Sample // one per completed command; valid only during the call of Observe
	Addr     string   // the server, for EventWrote, EventSessionStart and EventSessionEnd
	Reason   string   // for EventSessionEnd: "graceful", "idle", "recycle", "retire" or "cut"
	Err      error    // the cause, if any, for EventSessionEnd and EventLeaseFailed
}

// EventKind tells an Observer what happened, and so which fields of the [Event] are set.
type EventKind uint8

const (
	EventCompleted    EventKind = iota // commands succeeded or failed; sets Commands and Samples
	EventWrote                         // a batch is being written; sets Commands, Bytes and Addr
	EventRetried                       // commands are resent after a lost connection; sets Commands
	EventSessionStart                  // the engine began to use a connection; sets Addr
	EventSessionEnd                    // the engine gave up a connection; sets Addr, Reason and Err
	EventLeaseFailed                   // the engine could not get a connection; sets Err
)

// Sample describes one completed command to the [Observer], in Event.Samples. It holds the
// command's name rather than the Command, which its caller may already be reusing.
type Sample struct {
	Command string        // the command's name, such as GET, as NameOf gave it at submission
	Took    time.Duration // time from submission to outcome
	Fate    Fate          // whether the command was answered, not sent or maybe executed
	Sends   int           // attempts other than the one that was answered; 0 for a plain success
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
