package fdengine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestInternalPanicStopsEngine(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 2}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeExec(true)
		o, cs := &outcomes{}, echoes("c", 5, carry.Replay)
		submitAll(t, r, o, cs...)
		pass(time.Second)
		r.Fault()
		within(t, time.Second, func() { <-r.Done() })
		for _, c := range cs[:2] {
			failed(t, o, c, carry.MaybeExecuted, fdengine.ErrBroken)
		}
		for _, c := range cs[2:] {
			failed(t, o, c, carry.NotSent, fdengine.ErrBroken)
		}
		failsAs(t, r.Do(bg, scripted.Echo("x")), carry.NotSent, fdengine.ErrBroken)
		failsAs(t, r.TrySubmit(scripted.Echo("x"), o), carry.NotSent, fdengine.ErrBroken)
		require.ErrorIs(t, r.Stream().Reset(), fdengine.ErrBroken)
		require.Equal(t, "closed", r.Stats().State)
		require.EqualValues(t, 1, r.Stats().Panics)
	})
}
