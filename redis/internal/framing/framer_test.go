package framing

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/proto/resp"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// feed passes stream to f in chunks of piece bytes, and returns the requests that f finds.
func feed(f *Framer, stream []byte, piece int) (requests []byte, err error) {
	var q Queue
	for len(stream) > 0 && err == nil {
		b := bytes.Clone(stream[:min(piece, len(stream))])
		stream, err = stream[len(b):], f.Feed(b, &q)
		_ = CheckLoginLimits(f.Pending())
		clear(b)
	}
	return bytes.Join(q.Chunks(), nil), err
}

// FuzzFramer checks that the output is canonical RESP within the size limit, and does not depend on
// how the input is split.
func FuzzFramer(f *testing.F) {
	for _, seed := range []string{
		"*1\r\n$4\r\nPING\r\n", "PING\r\n\r\nECHO 'a b'\n*1\r\n$0\r\n\r\n", "*0\r\n*-1\r\nPING\n", "*01\r\n", "*1\r\n$04\r\nPING\r\n",
		"*1\r\n$-1\r\n", "*1\r\n$4\r\nPINGxx", "*1\r\n:1\r\n", "*999999999\r\n", "*1\r\n$9999999999\r\n", "ECHO \"\\x4", "POST /\n",
	} {
		f.Add([]byte(seed), uint8(0))
	}
	f.Fuzz(func(t *testing.T, stream []byte, piece uint8) {
		const limit = 200
		whole, err := feed(&Framer{Limit: limit}, stream, len(stream))
		framer := &Framer{Limit: limit}
		split, splitErr := feed(framer, stream, int(piece)+1)
		require.Equal(t, whole, split)
		require.Equal(t, err, splitErr)
		require.LessOrEqual(t, len(framer.Pending()), limit+16)

		encoded := []byte{}
		for r := resp.NewReader(whole); r.More(); {
			n, err := r.Array()
			require.NoError(t, err)
			require.Positive(t, n)
			encoded = resp.AppendArrayHeader(encoded, n)
			for range n {
				word, err := r.Bytes()
				require.NoError(t, err)
				encoded = resp.AppendBulk(encoded, word)
			}
		}
		require.Equal(t, encoded, whole)
	})
}

func TestSplitRequestArgumentsAreScannedOnce(t *testing.T) {
	const args, piece = 50000, 1000
	request := fmt.Sprintf("*%d\r\n%s", args, strings.Repeat("$5\r\nvalue\r\n", args))
	stream := []byte(request + "*1\r\n$1\r\na\r\n" + request)
	f := &Framer{Limit: len(request)}
	got, err := feed(f, stream, piece)
	require.NoError(t, err)
	require.True(t, bytes.Equal(stream, got))
	require.LessOrEqual(t, f.visited, 2*args+2+len(stream)/piece)
}

func TestAnOversizedRequestIsRefusedAtItsHeader(t *testing.T) {
	for _, start := range []string{"*1000\r\n", "*1\r\n$1000\r\n", "*2\r\n$600\r\n" + strings.Repeat("x", 600) + "\r\n$600\r\n"} {
		_, err := feed(&Framer{Limit: 1000}, []byte(start), 7)
		require.EqualError(t, err, "the request exceeds the limit of 1000 bytes")
	}
}
