package node

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/store"
)

func TestALackOfDescriptorsDoesNotBlameTheDisk(t *testing.T) {
	for _, cause := range []error{syscall.EMFILE, syscall.ENFILE} {
		for _, err := range []error{cause, fmt.Errorf("%w: %w", store.ErrWrite, cause)} {
			advice := advise("data", err).Error()
			require.Contains(t, advice, "raise the limit of open files")
			require.NotRegexp(t, "disk|replace|empty", advice)
		}
	}
}
