package fdengine_test

import (
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

// replayConn returns the bytes of input in reads of at most readSize() bytes.
type replayConn struct {
	net.Conn
	input     *strings.Reader
	readSize  func() int
	deadlines int // read deadlines that were set
}

func (c *replayConn) Read(b []byte) (int, error) { return c.input.Read(b[:min(len(b), c.readSize())]) }

func (c *replayConn) SetReadDeadline(t time.Time) error {
	if !t.IsZero() {
		c.deadlines++
	}
	return nil
}

func replayed(input string, readSize func() int) (*pool.Conn, *replayConn) {
	c := &replayConn{input: strings.NewReader(input), readSize: readSize}
	return pool.NewConn(c, c, time.Now()), c
}

func TestExchangeSetsNoDeadlineForArrivedFrames(t *testing.T) {
	conn, raw := replayed(strings.Repeat("ok\n", 100), func() int { return 1 << 20 })
	cmd := &lineCmd{spec: fdengine.Spec{Frames: 100}}
	_, err := fdengine.Exchange(t.Context(), conn, cmd, fdengine.ExchangeOptions{Protocol: lineFrames{}, ReadTimeout: time.Minute})
	require.NoError(t, err)
	require.Equal(t, 1, raw.deadlines)
}

// Time spent in OnFrame does not count against the next frame's ReadTimeout, but time spent waiting
// for pushes does.
func TestExchangeGivesEachFrameItsWholeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := memnet.Pipe(memnet.Options{})
		defer client.Close()
		go func() {
			for _, text := range []string{"A\nB\nC", "\n", ">push\n"} {
				time.Sleep(900 * time.Millisecond)
				_, _ = io.WriteString(server, text)
			}
		}()
		var last time.Time
		frames := 0
		_, err := fdengine.Exchange(t.Context(), pool.NewConn(client, client, time.Now()), &lineCmd{spec: fdengine.Spec{Frames: 4}}, fdengine.ExchangeOptions{
			Protocol: lineFrames{}, ReadTimeout: time.Second,
			OnFrame: func([]byte) error {
				time.Sleep(300 * time.Millisecond)
				frames++
				last = time.Now()
				return nil
			},
		})
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, 3, frames)
		require.Equal(t, time.Second, time.Since(last))
	})
}

func TestExchangeNeverOverwritesFrames(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		lines := make([]string, 60)
		for i := range lines {
			lines[i] = strings.Repeat(string(rune('A'+i%26)), random.IntN(1<<random.IntN(17))) + "\n"
		}
		conn, _ := replayed(strings.Join(lines, ""), func() int { return 1 + random.IntN(1<<random.IntN(18)) })
		var kept [][]byte
		keep := func(frame []byte) error {
			kept = append(kept, frame)
			return nil
		}
		for len(kept) < len(lines) {
			frames := min(1+random.IntN(5), len(lines)-len(kept))
			cmd := &lineCmd{spec: fdengine.Spec{Frames: frames, Skip: random.IntN(frames)}}
			_, err := fdengine.Exchange(t.Context(), conn, cmd, fdengine.ExchangeOptions{Protocol: lineFrames{}, OnFrame: keep})
			require.NoError(t, err)
			require.True(t, strings.Join(lines[len(kept)-frames+cmd.spec.Skip:len(kept)], "") == cmd.reply, "seed %d", seed)
		}
		for i, line := range lines {
			require.True(t, line == string(kept[i]), "seed %d, frame %d", seed, i)
		}
	}
}

func TestExchangeLeavesNoLargeBuffer(t *testing.T) {
	for _, following := range []string{"", ">push"} {
		conn, _ := replayed(strings.Repeat("x", 1<<20)+"\n"+following, func() int { return 2 << 20 })
		var buffer weak.Pointer[byte]
		_, err := fdengine.Exchange(t.Context(), conn, new(lineCmd), fdengine.ExchangeOptions{
			Protocol: lineFrames{},
			OnFrame: func(frame []byte) error {
				buffer = weak.Make(&frame[0])
				return nil
			},
		})
		require.NoError(t, err)
		runtime.GC()
		require.Nil(t, buffer.Value())
		require.Equal(t, following, string(conn.Unread))
	}
}
