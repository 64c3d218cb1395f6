package command

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Entry.Unreported skips built-in commands, so a command that joins the table needs a conflict there.
func TestUnreportedCommandsAreNotBuiltIn(t *testing.T) {
	for _, u := range unreported {
		require.NotContains(t, Entries, u.Name)
	}
}
