package dial

import (
	"bytes"
	"io"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/proto/resp"
)

// A read must not copy the part of the frame that has already arrived. Otherwise a message of
// several megabytes that arrives while a Subscription is being restored makes the dial time out.
func TestLargeHandshakeFrameIsNotCopiedPerRead(t *testing.T) {
	client, server := memnet.Pipe(memnet.Options{ToClient: 4 << 10})
	defer client.Close()
	value := bytes.Repeat([]byte("x"), 4<<20)
	done := make(chan error)
	go func() {
		_, err := server.Write(resp.AppendBulk([]byte("+first\r\n"), value))
		_ = server.Close()
		done <- err
	}()
	w := NewConn(client, "")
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

func TestWriteTimeoutAppliesToEachPiece(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := memnet.Pipe(memnet.Options{ToServer: 1 << 10})
		go func() {
			for range 3 {
				time.Sleep(900 * time.Millisecond)
				_, _ = io.CopyN(io.Discard, server, 256<<10)
			}
		}()
		n, err := NewConn(client, "").Write(make([]byte, 1<<20), time.Second)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, 769<<10, n)
		require.Zero(t, Deadline(time.Now(), -1))
	})
}

func TestElementsReturnsFirstFourElements(t *testing.T) {
	require.Equal(t, [4][]byte{[]byte("a"), []byte("b")}, Elements([]byte(">2\r\n+a\r\n$1\r\nb\r\n")))
	require.Equal(t, "d", string(Elements([]byte("*5\r\n+a\r\n+b\r\n+c\r\n+d\r\n+e\r\n"))[3]))
	require.Zero(t, Elements([]byte("+OK\r\n")))
}
