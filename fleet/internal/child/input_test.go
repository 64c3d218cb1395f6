//go:build unix

package child

import (
	"bytes"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStdinIsReplayedForEachProgram(t *testing.T) {
	text := strings.Repeat("0123456789abcde\n", 1<<14) // larger than a pipe's buffer
	file := newRig(t, text)
	piped := newRig(t, "")
	in, w, err := os.Pipe()
	require.NoError(t, err)
	defer in.Close()
	piped.Streams = NewStreams(in, piped.out, piped.err)
	go func() {
		_, _ = io.WriteString(w, text)
		_ = w.Close()
	}()
	for _, r := range []*rig{file, piped} {
		require.Zero(t, r.sh(0, "head -c 10 >/dev/null").Code, "this one does not want all of it")
		require.Zero(t, r.sh(0, "exec <&-; exit 0").Code)
		require.Zero(t, r.sh(0, "cat").Code)
		require.Equal(t, text, r.contents(r.out))
	}
}

func TestOversizedInputIsNotReplayed(t *testing.T) {
	text := bytes.Repeat([]byte("0123456789"), 1<<15)
	in := newInput(bytes.NewReader(text), 1000)
	f, err := in.feed()
	require.NoError(t, err)
	var got []byte
	for b := f.next(); len(b) > 0; b = f.next() {
		got = append(got, b...)
	}
	require.Equal(t, text, got)
	_, err = in.feed()
	require.ErrorIs(t, err, ErrInputGone)
}

func TestLongInputAllocatesReplayBufferOnce(t *testing.T) {
	const keep = 16 << 20
	in := newInput(bytes.NewReader(make([]byte, 2*keep)), keep)
	var before, full runtime.MemStats
	runtime.ReadMemStats(&before)
	f, err := in.feed()
	require.NoError(t, err)
	got := 0
	for got < keep {
		got += len(f.next())
	}
	runtime.ReadMemStats(&full)
	for b := f.next(); len(b) > 0; b = f.next() {
		got += len(b)
	}
	require.Equal(t, 2*keep, got)
	require.Less(t, full.TotalAlloc-before.TotalAlloc, uint64(2*keep), "bytes allocated to fill the buffer")
	require.Zero(t, len(in.buf), "bytes kept although no replay is possible")
}

// The program has read everything at the moment when the input outgrows the replay buffer.
func TestSlowInputContinuesBeyondReplayLimit(t *testing.T) {
	const keep, size = 4 * readAhead, 1 << 10
	r, w := io.Pipe()
	in := newInput(r, keep)
	f, err := in.feed()
	require.NoError(t, err)
	for sent := size; sent <= 2*keep; sent += size {
		chunk := bytes.Repeat([]byte{byte(sent / size)}, size)
		_, err = w.Write(chunk)
		require.NoError(t, err)
		require.Equal(t, chunk, f.next())
		_, err = in.feed()
		require.Equal(t, sent <= keep, err == nil, "replay after %d bytes", sent)
	}
	require.NoError(t, w.Close())
	require.Empty(t, f.next())
}

func TestKeyboardInputIsNotReplayed(t *testing.T) {
	keys, press := io.Pipe()
	in := newInput(keys, 0)
	first, err := in.feed()
	require.NoError(t, err)
	_, err = press.Write([]byte("a"))
	require.NoError(t, err)
	require.Equal(t, "a", string(first.next()))
	first.stop()
	require.Empty(t, first.next())
	second, err := in.feed()
	require.NoError(t, err)
	_, err = press.Write([]byte("b"))
	require.NoError(t, err)
	require.Equal(t, "b", string(second.next()))
	require.NoError(t, press.Close())
	require.Empty(t, second.next())
}
