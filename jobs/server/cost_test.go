package server

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Ending a job must not touch a member that is not subscribed to its queue. The test holds the
// member's lock, so any access would block.
func TestEventsVisitOnlySubscribers(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c, idle := dialLeader(t, s), dial(t, s)
	require.NoError(t, wire.ReadOK(idle.do(wire.Join{Member: wire.Member{Name: "idle", Ends: []string{"other"}}})))
	s.mu.Lock()
	for member := range s.mu.members {
		member.mu.Lock()
		defer member.mu.Unlock()
	}
	s.mu.Unlock()
	c.do(testSubmit("a"))
	require.NoError(t, wire.ReadOK(c.do(wire.Cancel{ID: "a"})))
}

func TestMembersMayShareAName(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c, members := dialLeader(t, s), []*client{dial(t, s), dial(t, s), dial(t, s)}
	for i, m := range members {
		require.NoError(t, wire.ReadOK(m.do(wire.Join{Member: wire.Member{Name: "web", Info: fmt.Sprint(i), Ends: []string{"q", "q"}}})))
	}
	require.NoError(t, members[2].Close())
	require.Eventually(t, func() bool {
		stats, err := wire.ReadStats(c.do(wire.GetStats{}))
		return err == nil && len(stats.Members) == 1 && stats.Members[0].Info == "1"
	}, time.Minute, 10*time.Millisecond)
	for _, id := range []string{"a", "b"} {
		c.do(testSubmit(id))
		c.do(wire.Cancel{ID: id})
		for _, m := range members[:2] {
			e, err := wire.ReadEvent(m.next())
			require.NoError(t, err)
			require.Equal(t, id, e.ID)
		}
	}
}

func TestBriefStatsOmitQueuesAndMembers(t *testing.T) {
	t.Parallel()
	c := dialLeader(t, start(t, Options{}))
	c.send(testSubmit("a"), wire.Pause{Queue: "q"}, wire.Join{Member: wire.Member{Name: "w"}})
	for range 3 {
		c.next()
	}
	want, err := wire.ReadStats(c.do(wire.GetStats{}))
	require.NoError(t, err)
	want.Queues = nil
	want.Members = nil
	want.Paused = nil
	require.Equal(t, string(wire.AppendStats(nil, &want)), string(c.do(wire.GetStats{Brief: true})))
}

func TestASlowReadDelaysNoSubmit(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c := dialLeader(t, s)
	c.do(testSubmit("a"))
	require.NoError(t, s.node.Read(s.node.Term()).DoThen(func(state *queue.State) func() {
		job := state.BeginGet("a")
		return func() {
			require.NoError(t, wire.ReadOK(c.do(wire.Cancel{ID: "a"})))
			_, err := wire.ReadIndex(c.do(testSubmit("b")))
			require.NoError(t, err)
			require.Equal(t, testSubmit("a").Payload, job().Payload)
		}
	}))
}

// The space of canceled jobs is reclaimed even if live jobs are scattered among them.
func TestSparseLiveJobsStayWithinDiskBound(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 40 MB")
	}
	t.Parallel()
	const count, size = 40_000, 1000
	dir := t.TempDir()
	c := dialLeader(t, start(t, Options{Dir: dir}))
	payload := func(id int) []byte { return fmt.Appendf(nil, "%*d", size, id) }
	for first := 0; first < count; first += 100 {
		var requests []wire.Request
		for id := first; id < first+100; id++ {
			requests = append(requests, wire.Submit{Job: wire.Job{ID: fmt.Sprint(id), Queue: "q", Payload: payload(id)}})
			if id%10 != 0 {
				requests = append(requests, wire.Cancel{ID: fmt.Sprint(id)})
			}
		}
		c.send(requests...)
		for range requests {
			c.next()
		}
	}
	// What remains depends on when the snapshots were taken. At most it is the live jobs with their
	// headers, the trailing log, waste that is too little for a repack or a snapshot, and the
	// quarter of garbage that Pebble tolerates in blob files.
	const (
		live  = count / 10 * (size + 100)
		bound = (live + 4<<20 + live/8 + 2<<20 + 256<<10) * 4 / 3
	)
	require.Eventually(t, func() bool {
		var used int64
		_ = filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
			if ext := filepath.Ext(name); err == nil && (ext == ".blob" || ext == ".sst") {
				used += info.Size()
			}
			return nil
		})
		return used < bound
	}, time.Minute, 50*time.Millisecond)
	for id := 0; id < count; id += 10 * 37 {
		j, err := wire.ReadJob(c.do(wire.Get{ID: fmt.Sprint(id)}))
		require.NoError(t, err)
		require.Equal(t, payload(id), j.Payload)
	}
}
