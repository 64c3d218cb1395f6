package fdengine_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/pool"
)

// sizedFrames is a protocol whose frames start with their kind and their total length.
type sizedFrames struct {
	// vague makes Next ask for only one more byte, as for a frame that does not announce its length.
	vague bool

	start   *byte // of the incomplete frame at the last call of Next
	arrived int   // bytes of that frame
	moved   int   // bytes of incomplete frames that changed their address between calls
	calls   int
}

const frameHeader = 5

func sizedFrame(kind fdengine.Kind, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{byte(kind)}, uint32(frameHeader+len(body))), body...)
}

func (p *sizedFrames) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	p.calls++
	if p.start != &buf[0] {
		p.moved += p.arrived
	}
	p.start, p.arrived = &buf[0], len(buf)
	kind, need = fdengine.Kind(buf[0]), frameHeader
	if len(buf) >= frameHeader {
		need = int(binary.BigEndian.Uint32(buf[1:]))
	}
	if need <= len(buf) {
		p.arrived = 0
		return need, 0, kind, nil
	}
	if p.vague {
		need = len(buf) + 1
	}
	return 0, need, kind, nil
}

func (*sizedFrames) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

// framesCmd is a request of one byte that keeps its reply.
type framesCmd struct {
	pair      bool // the reply has two frames
	want, got []byte
}

func (c *framesCmd) Spec() fdengine.Spec {
	if c.pair {
		return fdengine.Spec{Frames: 2}
	}
	return fdengine.Spec{}
}

func (*framesCmd) AppendRequest(dst []byte) ([]byte, error) { return append(dst, '?'), nil }

func (c *framesCmd) DecodeReply(r fdengine.Reply) error {
	c.got = bytes.Clone(r.Frame)
	return nil
}

// readStream answers cmds with stream, in pieces of the sizes that piece returns. No read of the
// engine spans two pieces. It checks the replies and returns the pushes.
func readStream(t *testing.T, proto *sizedFrames, cmds []*framesCmd, stream []byte, piece func() int) (pushes []byte) {
	client, server := net.Pipe()
	var serving sync.WaitGroup
	serving.Go(func() {
		_, err := io.ReadFull(server, make([]byte, len(cmds)))
		for n := 0; err == nil && len(stream) > 0; stream = stream[n:] {
			n, err = server.Write(stream[:min(piece(), len(stream))])
		}
		assert.NoError(t, err)
	})
	conns, err := pool.New(pool.Options{Addr: "pipe:1", DialFunc: func(context.Context, string, string) (net.Conn, error) { return client, nil }})
	require.NoError(t, err)
	e, err := fdengine.New(fdengine.Options{
		Leaser: conns, ReadTimeout: time.Minute, WriteTimeout: time.Minute,
		Protocol: func() fdengine.Protocol { return proto },
		OnPush:   func(frame []byte) { pushes = append(pushes, frame...) },
	})
	require.NoError(t, err)
	var batch []fdengine.Command
	for _, c := range cmds {
		batch = append(batch, c)
	}
	err = e.DoBatch(bg, batch, nil)
	_ = e.Close()
	<-e.Done()
	_ = conns.Close()
	<-conns.Done()
	serving.Wait()
	require.NoError(t, err)
	for i, c := range cmds {
		require.True(t, bytes.Equal(c.want, c.got), "reply %d has %d bytes, want %d", i, len(c.got), len(c.want))
	}
	return pushes
}

// noise returns n bytes without a period, so that a misplaced byte shows.
func noise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func TestRepliesArriveInAnyPiecesBetweenPushes(t *testing.T) {
	bodies := noise(5 << 20)
	for seed := range uint64(tally.Count(3, 40)) {
		random := rand.New(rand.NewPCG(seed, 0))
		// Sizes have any magnitude, and half of them are next to a power of two, as the buffer's are.
		size := func(maxLog int) int {
			power := 1 << random.IntN(maxLog+1)
			if random.IntN(2) == 0 {
				return max(power-frameHeader-2+random.IntN(9), 1)
			}
			return 1 + random.IntN(power)
		}
		frame := func(kind fdengine.Kind, maxLog int) []byte {
			return sizedFrame(kind, bodies[random.IntN(1000):][:size(maxLog)])
		}
		var stream, pushes []byte
		cmds := make([]*framesCmd, 16)
		for i := range cmds {
			c := &framesCmd{pair: random.IntN(4) == 0}
			for range max(c.Spec().Frames, 1) {
				for random.IntN(3) == 0 {
					push := frame(fdengine.KindPush, 19)
					stream, pushes = append(stream, push...), append(pushes, push...)
				}
				reply := frame(fdengine.KindReply, 22)
				stream, c.want = append(stream, reply...), append(c.want, reply...)
			}
			cmds[i] = c
		}
		pieceLog := 14 + random.IntN(12)
		got := readStream(t, &sizedFrames{vague: seed%4 == 0}, cmds, stream, func() int { return size(pieceLog) })
		require.True(t, bytes.Equal(pushes, got), "pushes of seed %d", seed)
	}
}

// The server is always ahead of the reader here, so a read could fill the whole buffer.
func TestLargeRepliesAreHardlyMoved(t *testing.T) {
	for _, size := range []int{100 << 10, 300 << 10, 1 << 20} {
		proto, reply := new(sizedFrames), sizedFrame(fdengine.KindReply, noise(size))
		cmds := make([]*framesCmd, 32)
		for i := range cmds {
			cmds[i] = &framesCmd{want: reply}
		}
		stream := bytes.Repeat(reply, len(cmds))
		readStream(t, proto, cmds, stream, func() int { return len(stream) })
		require.Less(t, proto.moved, len(stream)/6, "replies of %d bytes", size)
	}
}

func TestReadsGrowWithAReplyOfUnknownLength(t *testing.T) {
	proto, reply := &sizedFrames{vague: true}, sizedFrame(fdengine.KindReply, noise(8<<20))
	readStream(t, proto, []*framesCmd{{want: reply}}, reply, func() int { return len(reply) })
	require.Less(t, proto.calls, 50)
}
