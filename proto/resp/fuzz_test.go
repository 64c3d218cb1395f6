package resp

import (
	"math"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/frames"
)

// counted returns a new Scanner and a pointer to the number of input bytes that it has examined.
func counted() (frames.Scanner[Kind], *int) {
	s := NewScanner(Limits{})
	return s, &s.visited
}

// FuzzScanner runs the shared checks for reply scanners, frames.Check, on arbitrary input.
func FuzzScanner(f *testing.F) {
	for i, l := range legal {
		f.Add([]byte(l.frame+legal[(i+7)%len(legal)].frame), uint8(i%11+1))
	}
	f.Fuzz(func(t *testing.T, stream []byte, piece uint8) { frames.Check(t, counted, stream, int(piece)+1) })
}

// FuzzReader checks that a Reader never panics, and that both Skip and Decode accept every frame
// that a Scanner finds. Skip must consume the whole frame.
func FuzzReader(f *testing.F) {
	for _, l := range legal {
		f.Add([]byte(l.frame))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, _, kind, err := NewScanner(Limits{}).Next(b)
		if err != nil || n == 0 {
			_, _ = Decode(b)
			for r := NewReader(b); r.More(); {
				if r.Skip() != nil {
					break
				}
			}
			return
		}
		r := NewReader(b[:n])
		require.NoError(t, r.Skip())
		require.False(t, r.More())
		_, err = Decode(b[:n])
		if kind == Refusal {
			require.IsType(t, Error(""), err)
		} else {
			require.NoError(t, err)
		}
	})
}

// FuzzRequest checks that, for any arguments, AppendCommand produces one array that holds exactly
// those arguments, and that a Scanner reads it as one frame.
func FuzzRequest(f *testing.F) {
	f.Add("SET", []byte("v\r\n*1\r\n$4\r\nQUIT\r\n"), int64(-1), 1.5)
	f.Add("", []byte{}, int64(math.MinInt64), math.Inf(-1))
	f.Fuzz(func(t *testing.T, word string, raw []byte, n int64, x float64) {
		req, err := AppendCommand([]byte("before"), word, raw, n, x, uint64(n))
		require.NoError(t, err)
		req = req[len("before"):]
		size, _, kind, err := NewScanner(Limits{}).Next(req)
		require.NoError(t, err)
		require.Equal(t, len(req), size)
		require.Equal(t, Reply, kind)
		r := NewReader(req)
		count, err := r.Array()
		require.NoError(t, err)
		require.Equal(t, 5, count)
		for _, want := range []string{word, string(raw), strconv.FormatInt(n, 10)} {
			got, err := r.Text()
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		text, err := r.Text()
		require.NoError(t, err)
		got, err := strconv.ParseFloat(text, 64)
		require.NoError(t, err)
		require.True(t, got == x || x != x, text)
	})
}
