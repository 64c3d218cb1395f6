package fdengine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// IdleRelease still applies after a command that took longer than it.
func TestIdleReleaseFollowsASlowCommand(t *testing.T) {
	s := script{"slow": always(scripted.Delay(40 * time.Second))}
	o := fdengine.Options{IdleRelease: 30 * time.Second, ReadTimeout: -1, PingEvery: -1}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
		require.NoError(t, r.Do(bg, scripted.Echo("fast")))
		pass(time.Hour)
		require.Equal(t, 1, r.leaser.Counts().Puts)
	})
}
