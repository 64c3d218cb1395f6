package redis

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInvalidationsInsideAReplyBecomeSeparateFrames(t *testing.T) {
	const push = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"
	const stream = "*2\r\n" + push + ":1\r\n" + push + "$2\r\n>2\r\n" + ok
	for size := 1; size <= len(stream); size++ {
		p := Options{}.tracking(Options{}.engine(nil).Protocol)()
		var buf []byte
		var frames []string
		for at := 0; at < len(stream); at += size {
			for buf = append(buf, stream[at:min(at+size, len(stream))]...); len(buf) > 0; {
				n, _, _, err := p.Next(buf)
				require.NoError(t, err)
				if n == 0 {
					break
				}
				frames, buf = append(frames, string(buf[:n])), buf[n:]
			}
		}
		require.Equal(t, []string{push, push, "*2\r\n:1\r\n$2\r\n>2\r\n", ok}, frames, "reads of %d bytes", size)
	}
}
