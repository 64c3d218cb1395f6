package memnet_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// result holds the return values of a Read or Write on another goroutine.
type result struct {
	n   int
	err error
}

// async runs f in a goroutine and sends its result on a buffered channel.
func async(f func() (int, error)) <-chan result {
	out := make(chan result, 1)
	go func() {
		n, err := f()
		out <- result{n, err}
	}()
	return out
}

func pending(t *testing.T, c <-chan result) {
	t.Helper()
	synctest.Wait()
	select {
	case r := <-c:
		require.Fail(t, "the call returned", "%+v", r)
	default:
	}
}

func done(t *testing.T, c <-chan result) result {
	t.Helper()
	synctest.Wait()
	select {
	case r := <-c:
		return r
	default:
		require.FailNow(t, "the call still blocks")
		return result{}
	}
}

// bubble runs f in a synctest bubble with a new pipe, and closes both ends afterwards.
func bubble(t *testing.T, o memnet.Options, f func(t *testing.T, c, s *memnet.Conn)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c, s := memnet.Pipe(o)
		defer func() { _ = c.Close(); _ = s.Close() }()
		f(t, c, s)
	})
}

func mustWrite(t *testing.T, c net.Conn, text string) {
	t.Helper()
	n, err := c.Write([]byte(text))
	require.NoError(t, err)
	require.Equal(t, len(text), n)
}

func mustRead(t *testing.T, c net.Conn, text string) {
	t.Helper()
	buf := make([]byte, len(text))
	_, err := io.ReadFull(c, buf)
	require.NoError(t, err)
	require.Equal(t, text, string(buf))
}

func mustFailRead(t *testing.T, c net.Conn, want error) {
	t.Helper()
	n, err := c.Read(make([]byte, 8))
	require.ErrorIs(t, err, want)
	require.Zero(t, n)
}

func TestWriteBlocksWhileBufferIsFull(t *testing.T) {
	bubble(t, memnet.Options{ToServer: 4}, func(t *testing.T, c, s *memnet.Conn) {
		w := async(func() (int, error) { return c.Write([]byte("abcdef")) })
		pending(t, w)
		require.Equal(t, 4, c.Out().Buffered())
		mustRead(t, s, "a")
		pending(t, w)
		mustRead(t, s, "bcdef")
		require.Equal(t, result{6, nil}, done(t, w))
	})
}

func TestUnbufferedWriteWaitsForReader(t *testing.T) {
	bubble(t, memnet.Options{ToServer: -1}, func(t *testing.T, c, s *memnet.Conn) {
		w := async(func() (int, error) { return c.Write([]byte("abc")) })
		pending(t, w)
		require.Zero(t, c.Out().Accepted())
		mustRead(t, s, "ab")
		pending(t, w)
		require.EqualValues(t, 2, c.Out().Accepted())
		mustRead(t, s, "c")
		require.Equal(t, result{3, nil}, done(t, w))
	})
}

func TestTimedOutWriteReturnsExactCount(t *testing.T) {
	bubble(t, memnet.Options{ToServer: 5}, func(t *testing.T, c, s *memnet.Conn) {
		require.NoError(t, c.SetWriteDeadline(time.Now().Add(time.Minute)))
		n, err := c.Write([]byte("0123456789"))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, 5, n)
		require.EqualValues(t, 5, c.Out().Accepted())
		mustRead(t, s, "01234")
	})
}

func TestRandomTrafficArrivesUnchangedThroughAnyBuffer(t *testing.T) {
	for _, size := range []int{-1, 1, 7, 4096, memnet.DefaultBuffer} {
		for _, delay := range []time.Duration{0, time.Millisecond} {
			bubble(t, memnet.Options{ToServer: size, ToClient: size}, func(t *testing.T, c, s *memnet.Conn) {
				c.Out().Delay(delay)
				var wg sync.WaitGroup
				stream := func(seed uint64, from, to *memnet.Conn) {
					rnd := rand.New(rand.NewPCG(seed, uint64(size)))
					want := make([]byte, 20_000)
					for i := range want {
						want[i] = byte(rnd.Uint32())
					}
					wg.Go(func() {
						rnd := rand.New(rand.NewPCG(seed, 1))
						for left := want; len(left) > 0; {
							n := min(len(left), 1+rnd.IntN(900))
							if m, err := from.Write(left[:n]); err != nil || m != n {
								t.Errorf("write: %d of %d, %v", m, n, err)
								return
							}
							left = left[n:]
						}
						if err := from.CloseWrite(); err != nil {
							t.Error(err)
						}
					})
					wg.Go(func() {
						rnd := rand.New(rand.NewPCG(seed, 2))
						var got []byte
						for {
							buf := make([]byte, 1+rnd.IntN(700))
							n, err := to.Read(buf)
							got = append(got, buf[:n]...)
							if err == io.EOF {
								break
							}
							if err != nil {
								t.Error(err)
								return
							}
						}
						if !bytes.Equal(want, got) {
							t.Errorf("buffer %d: %d bytes of %d, or changed", size, len(got), len(want))
						}
					})
				}
				stream(1, c, s)
				stream(2, s, c)
				wg.Wait()
			})
		}
	}
}

func TestConcurrentCloseUnblocksEveryCall(t *testing.T) {
	for round := range 200 {
		c, s := memnet.Pipe(memnet.Options{ToServer: 3, ToClient: -1})
		var wg sync.WaitGroup
		for _, end := range []*memnet.Conn{c, s} {
			for range 2 {
				wg.Go(func() {
					for {
						if _, err := end.Write([]byte("0123456789")); err != nil {
							return
						}
					}
				})
				wg.Go(func() {
					for {
						if _, err := end.Read(make([]byte, 4)); err != nil {
							return
						}
					}
				})
			}
		}
		wg.Go(func() { c.Freeze(); c.Thaw() })
		wg.Go(func() { _ = s.SetDeadline(time.Now().Add(time.Hour)) })
		switch round % 3 {
		case 0:
			wg.Go(func() { _ = c.Close() })
			wg.Go(func() { _ = s.Close() })
		case 1:
			wg.Go(func() { c.Out().CutAfter(25, memnet.Cut{Reset: true}) })
		case 2:
			wg.Go(func() { _ = s.Reset() })
		}
		wg.Wait()
		_ = c.Close()
		_ = s.Close()
	}
}
