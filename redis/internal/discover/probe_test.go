package discover

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProbeKeepsConnectionAndSeesDemotion(t *testing.T) {
	withServers(t, map[string]replies{"a": hello("role", "master")}, func(t *testing.T, s *servers) {
		p := &Probe{Dial: s.Config}
		defer p.Close()
		require.True(t, p.Check(t.Context(), "a"))
		s.set("a", hello("role", "replica"))
		require.False(t, p.Check(t.Context(), "a"))
		require.Equal(t, 1, s.dials())
		s.set("a", replies{"*": ""})
		require.False(t, p.Check(t.Context(), "a"), "halted")
		require.False(t, p.Check(t.Context(), "b"), "unreachable")
	})
}

func TestProbeConfirmsOnlyUnchangedCluster(t *testing.T) {
	withServers(t, map[string]replies{}, func(t *testing.T, s *servers) {
		p := &Probe{Dial: s.Config, Shards: func() int { return 3 }}
		defer p.Close()
		for _, step := range []struct {
			state       string
			size, epoch int
			want        bool
		}{{"ok", 3, 1, false}, {"ok", 3, 1, true}, {"ok", 3, 2, false}, {"ok", 4, 2, false}, {"fail", 3, 2, false}, {"ok", 3, 2, true}} {
			r := hello("role", "master")
			r["CLUSTER INFO"] = encode(fmt.Sprintf("cluster_state:%s\r\ncluster_size:%d\r\ncluster_current_epoch:%d\r\n", step.state, step.size, step.epoch))
			s.set("a", r)
			require.Equal(t, step.want, p.Check(t.Context(), "a"), "%+v", step)
		}
	})
}
