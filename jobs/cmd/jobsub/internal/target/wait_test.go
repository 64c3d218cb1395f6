package target

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	tcprelay "github.com/fdengine/fullduplex/internal/testrig/relay" // renamed, since package target declares a type named relay
	"github.com/fdengine/fullduplex/jobs"
	jobserver "github.com/fdengine/fullduplex/jobs/server"
)

// countReplies relays connections to backend and counts the bytes of the replies.
func countReplies(t *testing.T, backend string) (addr string, replies *atomic.Int64) {
	replies = new(atomic.Int64)
	return tcprelay.Start(t, backend, tcprelay.Options{Direct: true, OnLink: func(l *tcprelay.Link) {
		l.SetFilter(tcprelay.Replies, func(_ context.Context, data []byte) []byte {
			replies.Add(int64(len(data)))
			return data
		})
	}}).Addr(), replies
}

// A wait reads few jobs other than its own. While its oldest job is unfinished, it reads only one
// job per poll.
func TestWaitReadsFewJobsOfOthers(t *testing.T) {
	const others, record = 50, 200 // jobs submitted for each one that is waited for; reply bytes per job
	own := tally.Count(70, 200)    // jobs waited for
	s, err := jobserver.Start(jobserver.Options{Dir: t.TempDir(), Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer s.Close()
	direct, err := jobs.New(jobs.Options{Addrs: []string{s.Addr()}})
	require.NoError(t, err)
	defer direct.Close()
	addr, replies := countReplies(t, s.Addr())
	w := &waiting{}
	w.client, err = jobs.New(jobs.Options{Addrs: []string{addr}})
	require.NoError(t, err)
	defer w.client.Close()
	for job, err := range direct.SubmitAll(t.Context(), func(yield func(jobs.Job) bool) {
		for i := 0; i < own*others && yield(jobs.Job{ID: fmt.Sprint(i), Queue: fmt.Sprint(i%others == 0 || i < 30)}); i++ {
		}
	}) {
		require.NoError(t, err)
		if job.Queue == "true" {
			w.open = append(w.open, job.Index)
		}
	}
	all := len(w.open)

	require.NoError(t, w.pass(t.Context(), false))
	require.Less(t, replies.Load(), int64(3*record))
	for _, id := range []int{1, 7, 100, (own - 1) * others} {
		require.NoError(t, direct.Cancel(t.Context(), fmt.Sprint(id)))
	}
	require.NoError(t, w.pass(t.Context(), true))
	require.Equal(t, Ends{Canceled: 4}, w.ends)
	require.Len(t, w.open, all-4)
	require.IsIncreasing(t, w.open)

	_, err = direct.CancelAll(t.Context(), jobs.Filter{Queue: "true"})
	require.NoError(t, err)
	require.NoError(t, w.pass(t.Context(), false))
	require.Equal(t, Ends{Canceled: all}, w.ends)
	require.Empty(t, w.open)
	require.Less(t, replies.Load(), int64(3*all*record))
}
