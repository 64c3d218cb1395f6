package fdengine_test

import (
	"context"
	"errors"
	"net"
	"strings"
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

// A connection is not idle while the first pieces of a large request are being written.
func TestIdleReleaseSparesALargeWrite(t *testing.T) {
	large := strings.Repeat("x", 600<<10)
	s := script{large: always(scripted.Delay(8 * time.Second))}
	wrap := wrapFirstConn(func(c net.Conn) net.Conn { return returnsLate{c} })
	o := fdengine.Options{IdleRelease: 30 * time.Second, ReadTimeout: -1, PingEvery: -1}
	bubble(t, setup{Server: s.options(), Wrap: wrap, Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("first")))
		pass(29500 * time.Millisecond)

		require.NoError(t, r.Do(bg, scripted.Echo(large)))
		pass(time.Second)
		require.Zero(t, r.leaser.Counts().Puts)

		pass(time.Minute)
		require.Equal(t, 1, r.leaser.Counts().Puts)
	})
}

// A call can be in the queue at the check, and be canceled before it is written. The goroutines' order decides that.
func TestIdleReleaseFollowsAnUnsentCall(t *testing.T) {
	o := fdengine.Options{IdleRelease: 30 * time.Second, ReadTimeout: -1, PingEvery: -1}
	for range 500 {
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.Echo("first")))
			time.Sleep(o.IdleRelease)

			ctx, cancel := context.WithCancel(bg)
			go cancel()
			if err := r.Do(ctx, scripted.Echo("canceled")); errors.Is(err, fdengine.ErrNotSent) {
				pass(time.Second)
				require.NotZero(t, r.leaser.Counts().Puts)
			}
		})
	}
}
