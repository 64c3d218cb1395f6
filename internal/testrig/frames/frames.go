// Package frames holds scanners of a byte stream to what all of them promise. It knows no protocol. For tests only.
package frames

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Scanner finds one frame at the start of buf, or says how many bytes it needs at least.
type Scanner[K any] interface {
	Next(buf []byte) (n, need int, kind K, err error)
}

// All feeds stream to s in pieces of that size, as the reader of an engine does, and returns the frames.
func All[K any](t testing.TB, s Scanner[K], stream []byte, piece int) (frames []string, kinds []K, err error) {
	t.Helper()
	for start, end := 0, 0; ; end = min(end+piece, len(stream)) {
		for {
			n, need, kind, err := s.Next(stream[start:end])
			if err != nil {
				require.Zero(t, n)
				return frames, kinds, err
			}
			if n == 0 {
				require.Greater(t, need, end-start, "an incomplete frame needs more than is there")
				break
			}
			frames, kinds = append(frames, string(stream[start:start+n])), append(kinds, kind)
			start += n
		}
		if end == len(stream) {
			return frames, kinds, nil
		}
	}
}

// Check holds scanners to four things on any bytes: they never panic; where the stream is split changes nothing; a
// prefix of a frame asks for more, and never for more than the frame has, and is not kept (the bytes are destroyed after
// each call); each byte is looked at a bounded number of times. fresh makes a scanner, and where it counts them.
func Check[K any](t *testing.T, fresh func() (s Scanner[K], visited *int), stream []byte, piece int) (frames []string, kinds []K) {
	s, _ := fresh()
	frames, kinds, err := All(t, s, stream, len(stream)+1)
	s, _ = fresh()
	some, someKinds, someErr := All(t, s, stream, piece)
	require.Equal(t, frames, some)
	require.Equal(t, kinds, someKinds)
	require.Equal(t, err == nil, someErr == nil)
	require.True(t, strings.HasPrefix(string(stream), strings.Join(frames, "")))
	for _, frame := range frames {
		s, _ := fresh()
		for i := 0; i < len(frame); i += len(frame)/50 + 1 {
			b := []byte(frame[:i])
			n, need, _, err := s.Next(b)
			require.NoError(t, err)
			require.Zero(t, n)
			require.Greater(t, need, i)
			require.LessOrEqual(t, need, len(frame))
			clear(b)
		}
		n, _, _, err := s.Next([]byte(frame))
		require.NoError(t, err)
		require.Equal(t, len(frame), n)
	}
	s, visited := fresh()
	_, _, _ = All(t, s, bytes.Clone(stream), 1)
	require.LessOrEqual(t, *visited, 4*len(stream)+4)
	return frames, kinds
}
