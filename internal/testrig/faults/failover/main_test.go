package failover

import (
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"
)

// line is the result of one scenario, for the summary that TestMain prints.
type line struct {
	number  int
	name    string
	summary string
	failed  bool
}

var lines []line

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		failed := 0
		for _, l := range lines {
			result := "ok"
			if l.failed {
				failed++
				result = "FAILED"
			}
			fmt.Printf("%2d %s: %s %s\n", l.number, l.name, result, l.summary)
		}
		if code != 0 { // a test other than the scenarios, or the leak check, may have failed
			failed = max(failed, 1)
		}
		fmt.Printf("cluster: scenarios=%d failed=%d\n", len(lines), failed)
		os.Exit(code)
	}))
}
