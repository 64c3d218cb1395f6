package jobs_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/internal/testnode"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Short names for the helpers that most tests of this package call.
var start, connect = testnode.Start, testnode.Connect
