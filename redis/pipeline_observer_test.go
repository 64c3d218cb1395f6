package redis

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

type idleObserver struct{}

func (idleObserver) Observe(fdengine.Event) {}

// A pipeline whose context is already done fails as NotSent, with or without an Observer.
func TestObservedPipelineRejectsACanceledContext(t *testing.T) {
	bubble(t, scripted.Options{}, Options{Engine: fdengine.Options{Observer: idleObserver{}}}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(bg)
		cancel()
		p := r.Pipeline()
		result := p.Get("a")
		require.NotPanics(t, func() { require.ErrorIs(t, p.Exec(ctx), context.Canceled) })
		require.ErrorIs(t, result.Err(), fdengine.ErrNotSent)
		require.EqualValues(t, 1, r.Stats().Engine.Rejected)
	})
}
