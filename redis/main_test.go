package redis

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(suite{m}) }

// suite stops the common cluster after the tests, and before the check for leaks.
type suite struct{ *testing.M }

func (s suite) Run() int {
	defer commonCluster.owner.release()
	return s.M.Run()
}
