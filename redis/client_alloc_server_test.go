package redis

import (
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Programs create a Cmd for each command, so a Cmd must fit in two cache lines.
func TestCmdSize(t *testing.T) { require.LessOrEqual(t, unsafe.Sizeof(Cmd{}), uintptr(128)) }

// Without interceptors, the interceptor support must add no allocation to any call path.
func TestAllocationsOfEachPath(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop values")
	}
	for i, newClient := range []func(Options) (*Client, error){New, NewCluster} {
		s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: i == 1})
		c, err := newClient(Options{Addr: s.Addr(), CacheBytes: 1 << 20})
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close(); <-c.Done() })
		require.NoError(t, c.Set(bg, "hot", "value"))
		set := Set("k", "v")
		done := &countdown{t: t}
		hot := c.WithCache(time.Hour)
		p := c.Pipeline()
		batch := []*Cmd{Set("k", 1), Set("k", 2)}
		errs := make([]error, 2)
		tx := NewTx(Set("k", 1))
		script := NewScript("return 1")
		stream, keys := c.Stream(), []string{"k"}
		submit := func(accept func() error) func() error {
			return func() error { done.Add(1); defer done.Wait(); return accept() }
		}
		for _, path := range []struct {
			name string
			most [2]float64 // allocation limits: standalone, cluster
			call func() error
		}{
			{"Do", [2]float64{0, 0}, func() error { return c.Do(bg, set) }},
			{"typed", [2]float64{0, 0}, func() error { return c.Set(bg, "k", "v") }},
			{"cache hit", [2]float64{0, 0}, func() error { return second(hot.Get(bg, "hot")) }},
			{"Submit", [2]float64{0, 0}, submit(func() error { return c.Submit(bg, set, done) })},
			{"TrySubmit", [2]float64{0, 0}, submit(func() error { return c.TrySubmit(set, done) })},
			{"Fire", [2]float64{0, 0}, func() error { _ = c.Fire(set); return c.Do(bg, set) }},
			{"Stream", [2]float64{0, 0}, func() error { return stream.Do(bg, set) }},
			{"DoBatch", [2]float64{0, 8}, func() error { return c.DoBatch(bg, batch, errs) }},
			{"pipeline", [2]float64{0, 0}, func() error { p.Set("k", "v"); p.Set("k", "w"); return p.Exec(bg) }},
			{"Tx", [2]float64{5, 5}, func() error { return c.Do(bg, tx) }},
			{"RunScript", [2]float64{15, 15}, func() error { return second(c.RunScript(bg, script, keys)) }},
			{"Blocking", [2]float64{45, 45}, func() error { return c.Blocking(bg, set) }},
			{"Watch", [2]float64{80, 80}, func() error { return c.Watch(bg, func(conn *Conn) error { return conn.Do(bg, tx) }, "k") }},
		} {
			allocs := testing.AllocsPerRun(200, func() {
				if err := path.call(); err != nil {
					t.Error(path.name, err)
				}
			})
			require.LessOrEqual(t, allocs, path.most[i], "%s, cluster: %v", path.name, i == 1)
		}
	}
}
