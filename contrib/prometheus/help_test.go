package fdprometheus_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	fdprometheus "github.com/fdengine/fullduplex/contrib/prometheus"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

func TestEveryClientMetricHasAHelpSentence(t *testing.T) {
	stats := redis.Stats{Pool: pool.Stats{
		DialFailures: map[pool.Phase]uint64{pool.PhaseTLS: 1},
		Removed:      map[pool.Reason]uint64{pool.ReasonIdle: 1},
	}}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(fdprometheus.NewCollector(func() map[string]any { return map[string]any{"a": stats} }))
	families, err := registry.Gather()
	require.NoError(t, err)
	require.NotEmpty(t, families)
	for _, f := range families {
		require.Regexp(t, `\.$`, f.GetHelp(), "add %s to helpTexts", f.GetName())
	}
}
