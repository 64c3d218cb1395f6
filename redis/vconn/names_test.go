package vconn

import (
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// sampledNames is an Observer that collects the names of completed commands.
type sampledNames struct {
	mu   sync.Mutex
	seen map[string]bool
}

func (s *sampledNames) Observe(ev fdengine.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sample := range ev.Samples {
		s.seen[sample.Command] = true
	}
}

func (s *sampledNames) list() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.seen))
}

func TestEveryRequestHasANameInMetrics(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	names := &sampledNames{seen: map[string]bool{}}
	d.Options.Engine.Observer = names
	c := dial(t, d, s.Addr())
	for range 20 { // repeat, to cover requests that bypass the worker goroutine as well
		c.ask("get", "k")
	}
	c.ask("OBJECT", "ENCODING", "k")
	c.ask("private-word")
	c.do([]string{"INCR a", "INCR a"}, ":1", ":2")
	c.do([]string{"MULTI", "INCR a", "EXEC"}, "+OK", "+QUEUED", "*1 :3")
	eventually(t, "the transaction is sampled", func() bool { return slices.Contains(names.list(), "MULTI") })
	require.Subset(t, names.list(), []string{"GET", "OBJECT", "PIPELINE"})
	require.NotContains(t, names.list(), "")
	require.NotContains(t, names.list(), "private-word")
}
