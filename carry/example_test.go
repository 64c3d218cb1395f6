package carry_test

import (
	"fmt"

	"github.com/fdengine/fullduplex/carry"
)

// A connection has failed with four commands unanswered.
func ExampleDecide() {
	decide := func(name string, c carry.Call) {
		d := carry.Decide(c)
		fmt.Printf("%s: %v (may have run: %t)\n", name, d.Next, d.Maybe)
	}
	decide("GET, written", carry.Call{Class: carry.Replay, Budget: 3, Sent: carry.Whole})
	decide("GET, written a fourth time", carry.Call{Class: carry.Replay, Budget: 3, Charged: 3, Sent: carry.Whole})
	decide("INCR, written", carry.Call{Class: carry.NoRetry, Budget: 3, Sent: carry.Whole})
	decide("INCR, not written", carry.Call{Class: carry.NoRetry, Budget: 3, Sent: carry.None})
	// Output:
	// GET, written: again (may have run: true)
	// GET, written a fourth time: fails: budget (may have run: true)
	// INCR, written: fails: no retry (may have run: true)
	// INCR, not written: again (may have run: false)
}
