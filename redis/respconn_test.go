package redis

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/memnet"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// Each read copied all that had been received of the frame so far. A message of some megabytes that came while a
// Subscription was restored kept the dial busy until its timeout.
func TestALargeFrameInAHandshakeIsNotCopiedWithEachRead(t *testing.T) {
	client, server := memnet.Pipe(memnet.Options{ToClient: 4 << 10})
	defer client.Close()
	value := bytes.Repeat([]byte("x"), 4<<20)
	done := make(chan error)
	go func() {
		_, err := server.Write(resp.AppendBulk([]byte("+first\r\n"), value))
		_ = server.Close()
		done <- err
	}()
	w := dial.NewConn(client, "")
	w.Limit = 8 << 20
	first, _, err := w.Frame()
	require.NoError(t, err)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	frame, _, err := w.Frame()
	runtime.ReadMemStats(&after)
	require.NoError(t, err)
	require.NoError(t, <-done)
	require.Equal(t, resp.AppendBulk(nil, value), frame)
	require.Equal(t, "+first\r\n", string(first), "what was handed out stays as it is")
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(200<<20), "bytes allocated for a frame of 4 MiB; copied with each read it would be gigabytes")
}
