//go:build unix

package child

import (
	"bytes"
	"io"
	"os"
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
