package fdengine_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// The module's clients can ask why an engine is not sending: it dials, has an outage, waits to retry a
// refused command, or reads the last replies of its connection.
func TestEngineSaysWhatBlocksIt(t *testing.T) {
	server := script{
		"busy":     first(1, scripted.Refuse("BUSY retry=2000")),
		"readonly": first(1, scripted.Refuse("READONLY")),
		"slow":     always(scripted.Delay(time.Second)),
	}.options()

	bubble(t, setup{Server: server, NoStart: true}, func(t *testing.T, r *rig) {
		after := func(d time.Duration, tokens ...string) enginehook.Blocked {
			for _, token := range tokens {
				submitAll(t, r, &outcomes{}, scripted.Echo(token))
			}
			pass(d)
			return enginehook.BlockedOf(r.Engine)
		}
		require.Zero(t, after(time.Second))

		dialing := after(time.Second, "c")
		require.Equal(t, time.Second, dialing.Dialing)
		require.ErrorIs(t, dialing.Outage, syscall.ECONNREFUSED)
		require.Equal(t, "leasing", r.Stats().State)
		require.Equal(t, time.Second, r.Stats().Outage)
		r.listen()
		require.Zero(t, after(time.Second))
		require.Zero(t, r.Stats().Outage)

		refusedAt := time.Now()
		require.False(t, after(ms, "busy", "slow").Refused, "a command is in flight")
		require.Equal(t, enginehook.Blocked{Refused: true, LastRefusal: refusedAt}, after(time.Second))
		require.Equal(t, enginehook.Blocked{LastRefusal: refusedAt}, after(2*time.Second))

		r.together(func() { after(ms, "readonly", "slow") })
		require.ErrorContains(t, after(ms).Retiring, "READONLY")
		require.NoError(t, after(2*time.Second).Retiring)
	})
}

type namedCmd struct {
	emptyCmd
	name string
}

func (c namedCmd) Name() string { return c.name }

type safelyNamedCmd struct{ namedCmd }

func (safelyNamedCmd) SafeName() string { return "safe" }

func TestNameOfPrefersTheSafeName(t *testing.T) {
	require.Empty(t, fdengine.NameOf(emptyCmd{}))
	require.Equal(t, "GET?", fdengine.NameOf(namedCmd{name: "GET\xff"}))
	require.Equal(t, "safe", fdengine.NameOf(safelyNamedCmd{namedCmd{name: "secret"}}))
}
