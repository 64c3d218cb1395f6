package target

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	jobserver "github.com/fdengine/fullduplex/jobs/server"
)

type byteCount struct{ atomic.Int64 }

func (c *byteCount) Write(b []byte) (int, error) {
	c.Add(int64(len(b)))
	return len(b), nil
}

// countReplies relays connections to addr.
func countReplies(t *testing.T, addr string) (relay string, replies *byteCount) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); wg.Wait() })
	replies = new(byteCount)
	wg.Go(func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			far, err := net.Dial("tcp", addr)
			if err != nil {
				_ = near.Close()
				continue
			}
			wg.Go(func() { _, _ = io.Copy(far, near); _ = far.Close() })
			wg.Go(func() { _, _ = io.Copy(io.MultiWriter(replies, near), far); _ = near.Close() })
		}
	})
	return l.Addr().String(), replies
}

// A wait reads about its own jobs, and one of them per poll while the oldest is open.
func TestWaitReadsFewJobsOfOthers(t *testing.T) {
	const own, others, record = 200, 50, 200 // others per own job; bytes
	s, err := jobserver.Start(jobserver.Options{Dir: t.TempDir(), Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer s.Close()
	direct, err := jobs.New(jobs.Options{Addrs: []string{s.Addr()}})
	require.NoError(t, err)
	defer direct.Close()
	relay, replies := countReplies(t, s.Addr())
	w := &waiting{}
	w.client, err = jobs.New(jobs.Options{Addrs: []string{relay}})
	require.NoError(t, err)
	defer w.client.Close()
	for job, err := range direct.SubmitAll(t.Context(), func(yield func(jobs.Job) bool) {
		for i := 0; i < own*others && yield(jobs.Job{ID: fmt.Sprint(i), Queue: fmt.Sprint(i%others == 0 || i < 30)}); i++ {
		}
	}) {
		if require.NoError(t, err); job.Queue == "true" {
			w.open = append(w.open, job.Index)
		}
	}
	all := len(w.open)

	require.NoError(t, w.pass(t.Context(), false))
	require.Less(t, replies.Load(), int64(3*record))
	for _, id := range []int{1, 7, 100, 9950} {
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
