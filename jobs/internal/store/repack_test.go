package store

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// openEager opens a store whose repack threshold is a sixteenth of the default, so that tests need
// less data.
func openEager(t *testing.T, disk vfs.FS) *Store {
	s := openOn(t, disk, "/")
	s.memTable /= 16
	return s
}

// sparse returns a replica that has stored 390 KB of payloads and then canceled nine jobs in ten.
func sparse(t *testing.T, disk vfs.FS) *replica {
	r := createReplica(t, openEager(t, disk))
	for first := uint64(0); first < 390; first += 130 {
		var requests []wire.Request
		for id := first; id < first+130; id++ {
			requests = append(requests, submit(id, 1000))
			if id%10 != 0 {
				requests = append(requests, wire.Cancel{ID: fmt.Sprint(id)})
			}
		}
		require.NoError(t, r.commit(command(r.index+1, requests...)))
	}
	require.NoError(t, r.checkpoint())
	return r
}

func (r *replica) chunkBytes() (total int) {
	require.NoError(r.t, r.scan(nil, headKey, func(it *pebble.Iterator) error {
		for ok := it.First(); ok; ok = it.Next() {
			total += len(it.Value())
		}
		return nil
	}))
	return total
}

func (r *replica) repack() {
	moves, err := r.Repack(r.t.Context(), 1<<30)
	require.NoError(r.t, err)
	require.NotNil(r.t, moves)
	for after := r.state.Relocate(0, moves.Apply); after != 0; {
		after = r.state.Relocate(after, moves.Apply)
	}
	r.lineage = moves.To
}

// After a repack, only the payloads of live jobs take up space. They stay intact if a restart or a
// Reclaim occurs between the repack and the next checkpoint.
func TestRepack(t *testing.T) {
	for name, meanwhile := range map[string]func(r *replica, disk vfs.FS){
		"nothing": func(*replica, vfs.FS) {},
		"restart": func(r *replica, disk vfs.FS) {
			require.NoError(r.t, r.Close())
			*r = *replay(r.t, openEager(r.t, disk))
			require.NoError(r.t, r.Reclaim())
			r.repack()
		},
		"collection": func(r *replica, _ vfs.FS) {
			r.snapshot.reclaimed = horizon{}
			require.NoError(r.t, r.Reclaim())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disk := vfs.NewMem()
			r := sparse(t, disk)
			want := digest(t, r.state)
			require.Greater(t, r.chunkBytes(), 130_000)
			r.repack()
			meanwhile(r, disk)
			require.Equal(t, want, digest(t, r.state))
			require.NoError(t, r.checkpoint())
			require.Equal(t, 39*1000, r.chunkBytes())
			require.NoError(t, r.Close())
			require.Equal(t, want, digest(t, replay(t, openOn(t, disk, "/")).state))
		})
	}
}

func TestATransferSupersedesARepack(t *testing.T) {
	r := sparse(t, vfs.NewMem())
	r.repack()
	old := *r
	require.NoError(t, r.receive(30, 2))
	require.ErrorIs(t, old.checkpoint(), errSuperseded)
	require.NoError(t, r.Reclaim())
	r.requireHistory(30)
}

func TestDenseChunksAreNotRepacked(t *testing.T) {
	r := createReplica(t, openOn(t, vfs.NewMem(), "/"))
	var requests []wire.Request
	for id := range uint64(50_000) {
		requests = append(requests, submit(id, 10))
	}
	require.NoError(t, r.commit(command(2, requests...)))
	require.NoError(t, r.checkpoint())
	moves, err := r.Repack(t.Context(), 1<<30)
	require.NoError(t, err)
	require.Nil(t, moves)
}

// A read that has already selected its jobs can still load their payloads after the jobs are
// canceled and a checkpoint has begun.
func TestReclaimWaitsForEarlierReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := createReplica(t, openOn(t, vfs.NewMem(), "/"))
		require.NoError(t, r.commit(command(2, submit(2, 100))))
		release, finish := r.Hold(), r.state.BeginGet("2")
		require.NoError(t, r.commit(command(3, wire.Cancel{ID: "2"})))
		done := make(chan error)
		go func() { done <- r.checkpoint() }()
		synctest.Wait()
		defer r.Hold()() // a read that starts later does not delay Reclaim
		require.Equal(t, submit(2, 100).Payload, finish().Payload)
		release()
		require.NoError(t, <-done)
		require.Zero(t, r.chunkBytes())
	})
}

// Listing a page reads each block about once, even if the jobs' outputs were stored in a different
// order from that of the page.
func TestListReadsOutputsInStoredOrder(t *testing.T) {
	const count = 1000
	r := createReplica(t, openOn(t, vfs.NewMem(), "/"))
	var requests []wire.Request
	for id := range count {
		requests = append(requests, wire.Submit{Job: wire.Job{ID: fmt.Sprint(id), Queue: fmt.Sprint(id % 4)}})
	}
	require.NoError(t, r.commit(command(2, requests...)))
	for name := range 4 {
		require.NoError(t, r.commit(command(r.index+1, wire.Lease{Queue: fmt.Sprint(name), Count: count, For: wire.MaxLease})))
		requests = nil
		for _, j := range r.state.List(wire.List{Queue: fmt.Sprint(name), Count: count}).Jobs {
			requests = append(requests, wire.Finish{ID: j.ID, Token: j.Token, Output: []byte("output of " + j.ID)})
		}
		require.NoError(t, r.commit(command(r.index+1, requests...)))
	}
	require.NoError(t, r.checkpoint())
	blockReads := func() int64 { m := r.db.Metrics().BlockCache; return m.Hits + m.Misses }
	before := blockReads()
	page := r.state.List(wire.List{Count: count})
	require.Less(t, blockReads()-before, int64(count/20))
	require.Len(t, page.Jobs, count)
	for _, j := range page.Jobs {
		require.Equal(t, "output of "+j.ID, string(j.Output))
	}

	_, err := r.LoadAll([]queue.Ref{{Segment: entryBase + 2, Offset: 1 << 20, Size: 1}})
	require.ErrorIs(t, err, ErrDamaged)
}

func TestJobErrorsSurviveLogCompactionAndRepack(t *testing.T) {
	disk := vfs.NewMem()
	r := sparse(t, disk)
	var want []string
	for run := range uint64(wire.MaxErrors + 2) {
		require.NoError(t, r.commit(command(r.index+1, wire.Lease{Queue: "q", Count: 1, For: wire.MaxLease})))
		output := submit(run, 1500*int(run)).Payload
		fail := wire.FailAfter{ID: "0", Token: r.state.Get("0").Token, Output: output}
		require.NoError(t, r.commit(command(r.index+1, submit(9000+run, 50_000), fail, wire.Cancel{ID: fmt.Sprint(9000 + run)})))
		want = append(want, string(output[max(0, len(output)-wire.ListOutput):]))
	}
	require.NoError(t, r.checkpoint())
	r.repack()
	require.NoError(t, r.checkpoint())
	require.NoError(t, r.Close())
	var got []string
	for _, e := range replay(t, openOn(t, disk, "/")).state.Get("0").Errors {
		got = append(got, string(e.Output))
	}
	require.Equal(t, want[2:], got)
}
