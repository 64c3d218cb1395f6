// Package frames tests that a frame scanner meets the contract common to all protocols. For tests
// only.
package frames

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Scanner finds the frame at the start of buf. If the frame is incomplete, Next returns a lower
// bound on its size as need.
type Scanner[K any] interface {
	Next(buf []byte) (n, need int, kind K, err error)
}

// All feeds stream to s in increments of piece bytes, like the engine's reader, and returns the
// frames.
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

// Check verifies these properties of a scanner on an arbitrary stream:
//
//   - It never panics.
//   - The result does not depend on where the stream is split.
//   - For a partial frame it requests more bytes, but never more than the frame's size.
//   - It does not retain its input, which Check clears after each call.
//   - It examines each byte a bounded number of times.
//
// fresh returns a new scanner and a pointer to its count of examined bytes.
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
