package beanstalk

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/frames"
)

// counted returns a new Scanner and a pointer to the number of input bytes that it has examined.
func counted() (frames.Scanner[Kind], *int) {
	s := NewScanner(Limits{})
	return s, &s.visited
}

// FuzzScanner runs frames.Check on arbitrary input. It also checks that Parse accepts each frame
// that the Scanner finds, and reports the same length.
func FuzzScanner(f *testing.F) {
	for i, l := range legal {
		f.Add([]byte(l.frame+legal[(i+7)%len(legal)].frame), uint8(i%11+1))
	}
	for _, frame := range illegal {
		f.Add([]byte("DELETED\r\n"+frame), uint8(3))
	}
	f.Fuzz(func(t *testing.T, stream []byte, piece uint8) {
		found, kinds := frames.Check(t, counted, stream, int(piece)+1)
		for i, frame := range found {
			r, n, err := Parse([]byte(frame))
			require.NoError(t, err)
			require.Equal(t, len(frame), n)
			require.Equal(t, kinds[i] == KindRefusal, r.Word.Refusal())
		}
		_, _, _ = Parse(stream)
	})
}

// FuzzRequest checks that, for any arguments, the encoders produce exactly one line, or one line
// and a body of the declared length.
func FuzzRequest(f *testing.F) {
	f.Add("a", []byte("x"), uint32(1))
	f.Add("a\r\nquit", []byte("\r\nquit\r\n"), uint32(0))
	f.Fuzz(func(t *testing.T, name string, body []byte, n uint32) {
		b, err := AppendTubeCommand(nil, "watch", name)
		require.Equal(t, CheckName(name) == nil, err == nil)
		require.Equal(t, CheckName(name) == nil, validName([]byte(name)))
		if err == nil {
			require.Equal(t, len(b)-1, bytes.IndexByte(b, '\n'))
			require.Equal(t, len(b)-2, bytes.IndexByte(b, '\r'))
			require.Equal(t, 1, bytes.Count(b, []byte(" ")))
		} else {
			require.Empty(t, b)
		}
		put := AppendPut(nil, n, n, n, body)
		line, rest, ok := bytes.Cut(put, []byte("\r\n"))
		require.True(t, ok)
		require.Len(t, bytes.Fields(line), 5)
		require.Equal(t, string(body)+"\r\n", string(rest))
	})
}

// FuzzDict checks that ParseDict and ParseList never panic and never drop a line of a body.
func FuzzDict(f *testing.F) {
	f.Add([]byte("---\na: b\n"))
	f.Add([]byte("---\n- a\n- \"b\\\"\"\n"))
	f.Fuzz(func(t *testing.T, body []byte) {
		lines := 0
		for line := range bytes.Lines(body) {
			if len(bytes.TrimRight(line, "\r\n")) > 0 {
				lines++
			}
		}
		if pairs, err := ParseDict(body); err == nil {
			require.Equal(t, lines-1, len(pairs))
		}
		if list, err := ParseList(body); err == nil {
			require.Equal(t, lines-1, len(list))
		}
	})
}
