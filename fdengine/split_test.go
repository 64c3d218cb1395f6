package fdengine_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/echo"
)

// split is a Splitter command whose payload is Value[from:to].
type split struct {
	echo.Cmd
	from, to, splits int
}

func newSplit(head, payload, tail int) *split {
	value := make([]byte, head+payload+tail)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	return &split{Cmd: echo.Cmd{Value: value}, from: head, to: head + payload}
}

func (c *split) AppendSplit(_ fdengine.Command, dst []byte) ([]byte, int, string) {
	c.splits++
	dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(c.Value))), c.Value[:c.from]...)
	return append(dst, c.Value[c.to:]...), len(dst), string(c.Value[c.from:c.to])
}

func TestSplitRequestsAreSentAndReplayedWhole(t *testing.T) {
	const write = 256 << 10
	server := echo.Start(t)
	e := echoEngine(t, server, fdengine.Options{})
	for _, sizes := range [][3]int{
		{3, 100, 2}, {3, 0, 2}, {0, write - echo.Header, 0}, {0, 2*write - echo.Header, 0},
		{0, write - echo.Header, 1}, {write + 1, 1, write + 1}, {20 << 10, 3 * write, 2},
	} {
		t.Run(fmt.Sprint(sizes), func(t *testing.T) {
			cmd := newSplit(sizes[0], sizes[1], sizes[2])
			server.Drop(1)
			require.NoError(t, e.Do(bg, cmd))
			require.Equal(t, 1, cmd.splits)
			require.NoError(t, e.DoBatch(bg, []fdengine.Command{&echo.Cmd{}, cmd, cmd, &echo.Cmd{}}, nil))
		})
	}
	require.NoError(t, e.Flush(bg))
	stats := e.Stats()
	require.EqualValues(t, 7, stats.Replays)
	require.Zero(t, stats.QueueBytes)
	require.Zero(t, stats.InFlightBytes)
}

func TestPayloadCountsAgainstMaxRequest(t *testing.T) {
	e := echoEngine(t, echo.Start(t), fdengine.Options{MaxRequest: 100})
	failsAs(t, e.Do(bg, newSplit(0, 100, 0)), carry.NotSent, fdengine.ErrTooLarge)
}

func TestOnReplyGetsWholeSplitRequest(t *testing.T) {
	var got string
	e := echoEngine(t, echo.Start(t), fdengine.Options{OnReply: func(request []byte) { got = string(request) }})
	cmd := newSplit(3, 100, 2)
	require.NoError(t, e.Do(bg, cmd))
	require.Equal(t, string(cmd.Value), got[echo.Header:])
}
