package target

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	jobserver "github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Waiting for jobs downloads neither payloads nor outputs. Reading jobs back downloads only
// payloads.
func TestLookupsSkipUnusedValues(t *testing.T) {
	const size = 32 << 10
	s, err := jobserver.Start(jobserver.Options{Dir: t.TempDir(), Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer s.Close()
	direct, err := jobs.New(jobs.Options{Addrs: []string{s.Addr()}})
	require.NoError(t, err)
	defer direct.Close()
	value, ids := bytes.Repeat([]byte("x"), size), map[string]bool{"unknown": true}
	for i := range 4 {
		_, err := direct.Submit(t.Context(), jobs.Job{ID: fmt.Sprint(i), Queue: "q", Payload: value})
		require.NoError(t, err)
		ids[fmt.Sprint(i)] = true
	}
	leased, err := direct.Lease(t.Context(), wire.Lease{Queue: "q", Count: 3, For: time.Hour})
	require.NoError(t, err)
	for _, j := range leased {
		require.NoError(t, direct.Done(t.Context(), &j, value))
	}
	addr, replies := countReplies(t, s.Addr())
	c := &controller{options: jobs.Options{Addrs: []string{addr}}, mark: "0", unended: &unended{all: map[uint64]struct{}{}}}

	require.NoError(t, c.watch(t.Context(), ids))
	require.Equal(t, map[string]bool{"unknown": true}, ids)
	require.Len(t, c.unended.all, 4)
	assert.Less(t, replies.Swap(0), int64(size/8), "watch")

	var payloads []byte
	require.NoError(t, c.ReadBack(t.Context(), func(_, _, payload []byte) { payloads = append(payloads, payload...) }))
	require.Equal(t, value, payloads)
	assert.Less(t, replies.Load(), int64(size+size/8), "read-back")
}
