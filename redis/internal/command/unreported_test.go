package command

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Entry.Unreported skips built-in commands, so a command that is added to the built-in table must
// declare its conflict in that table.
func TestUnreportedCommandsAreNotBuiltIn(t *testing.T) {
	for _, u := range unreported {
		require.NotContains(t, Entries, u.Name)
	}
}
