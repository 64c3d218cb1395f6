package beanstalkd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

func TestBuriedPutSucceedsAndIsNotRetried(t *testing.T) {
	puts := 0
	bubble(t, func(r request) string {
		if r.Body == "big" {
			puts++
			return "BURIED 5\r\n"
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)
		p := &Put{Body: []byte("big"), Replay: true}
		id, err := c.Put(bg, p)
		require.NoError(t, err)
		require.EqualValues(t, 5, id)
		require.True(t, p.Buried)
		require.Equal(t, 1, puts)
		p.Body = []byte("small")
		_, err = c.Put(bg, p)
		require.NoError(t, err)
		require.False(t, p.Buried, "of an earlier use")
	})
}

// A server that is draining or out of memory reads the whole job before it refuses it, so the
// connection stays in sync.
func TestRefusedPutKeepsConnectionAndRetriesOnlyOutOfMemory(t *testing.T) {
	tries := map[string]int{}
	bubble(t, func(r request) string {
		tries[r.Body]++
		switch r.Body {
		case "drain":
			return "DRAINING\r\n"
		case "big":
			return "JOB_TOO_BIG\r\n"
		case "twice":
			if tries[r.Body] < 3 {
				return "OUT_OF_MEMORY\r\n"
			}
		case "never":
			return "OUT_OF_MEMORY\r\n"
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Engine.MaxOutage = 5 * time.Second })
		defer end(t, c)
		bodies := []string{"a", "drain", "b", "big", "c", "twice", "d", "never", "e"}
		var cmds []fdengine.Command
		for _, b := range bodies {
			cmds = append(cmds, &Put{Body: []byte(b)})
		}
		errs := make([]error, len(cmds))
		require.ErrorIs(t, c.DoBatch(bg, cmds, errs), ErrDraining)
		for i, want := range []error{nil, ErrDraining, nil, ErrJobTooBig, nil, nil, nil, ErrOutOfMemory, nil} {
			if want == nil {
				require.NoError(t, errs[i], bodies[i])
				require.Equal(t, 1, s.stored(bodies[i]))
			} else {
				require.ErrorIs(t, errs[i], want)
				require.Equal(t, carry.Answered, fdengine.FateOf(errs[i]))
			}
		}
		require.Greater(t, tries["never"], 3)
		delete(tries, "never")
		require.Equal(t, map[string]int{"": 2, "a": 1, "drain": 1, "b": 1, "big": 1, "c": 1, "twice": 3, "d": 1, "e": 1}, tries)
		require.Equal(t, 1, s.Conns())
		synctest.Wait() // replies are counted shortly after they are delivered
		requireBalanced(t, c.Usage())
	})
}

func TestInternalErrorRetiresConnectionWithoutRetry(t *testing.T) {
	bubble(t, func(r request) string {
		if r.Body == "x" {
			return "INTERNAL_ERROR\r\n"
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)
		errs := make([]error, 2)
		require.Error(t, c.DoBatch(bg, []fdengine.Command{&Put{Body: []byte("x")}, &Put{Body: []byte("y")}}, errs))
		require.ErrorIs(t, errs[0], ErrInternalError)
		require.NoError(t, errs[1], "was in flight on the same connection")
		_, err := c.Put(bg, &Put{Body: []byte("z")})
		require.NoError(t, err)
		require.Equal(t, 2, s.Conns())
		require.Equal(t, []string{"put 0 0 60 1"}, s.lines(1))
	})
}

func TestUnansweredPutIsResentOnlyWithReplay(t *testing.T) {
	bubble(t, func(r request) string {
		if strings.HasPrefix(r.Body, "die") && r.Conn == 0 {
			return doDrop
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)
		_, err := c.Put(bg, &Put{Body: []byte("die")})
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.Equal(t, 1, s.stored("die"))
	})
	bubble(t, func(r request) string {
		if r.Body == "die" && r.Conn == 0 {
			return doDrop
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)
		p := &Put{Body: []byte("die"), Replay: true}
		id, err := c.Put(bg, p)
		require.NoError(t, err)
		require.EqualValues(t, 2, id)
		require.True(t, p.Maybe)
		require.Equal(t, 2, p.Sends)
		require.Equal(t, 2, s.stored("die"))
	})
}

// A caller cancels after its request is written. The late reply must not be matched to the next
// request.
func TestCanceledCallKeepsRepliesInSync(t *testing.T) {
	var release chan struct{}
	bubble(t, func(r request) string {
		if r.Body == "slow" {
			<-release
		}
		return normal
	}, func(t *testing.T, s *fake) {
		release = make(chan struct{})
		c := s.client(t, nil)
		defer end(t, c)
		ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
		defer cancel()
		slow := &Put{Body: []byte("slow")}
		_, err := c.Put(ctx, slow)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				p := &Put{Body: fmt.Appendf(nil, "b%d", i)}
				_, err := c.Put(bg, p)
				require.NoError(t, err)
				require.Equal(t, string(p.Body), s.Jobs()[p.ID-1].Body)
			})
		}
		synctest.Wait()
		close(release)
		wg.Wait()
		require.Zero(t, slow.ID, "its memory is not touched any more")
		require.Equal(t, 1, s.Conns())
		require.Equal(t, 1, s.stored("slow"))
	})
}

var errBadDecode = errors.New("not to my taste")

// failingDecoder is a command whose decoder fails.
type failingDecoder struct{ Put }

func (*failingDecoder) DecodeReply(fdengine.Reply) error { return errBadDecode }

// decodeErrors runs a command whose decoder fails, followed by 100 puts that must each get their
// own reply. It returns the errors of all commands.
func decodeErrors(t *testing.T, c *Client) []error {
	cmds := []fdengine.Command{&failingDecoder{Put{Body: []byte("picky")}}}
	for i := range 100 {
		cmds = append(cmds, &Put{Body: fmt.Appendf(nil, "%d", i)})
	}
	errs := make([]error, len(cmds))
	require.ErrorIs(t, c.DoBatch(bg, cmds, errs), errBadDecode)
	first := cmds[1].(*Put).ID
	for i, cmd := range cmds[1:] {
		require.NoError(t, errs[i+1])
		require.Equal(t, first+uint64(i), cmd.(*Put).ID)
	}
	return errs
}

func TestOversizedReplyCutsConnectionWithoutRetry(t *testing.T) {
	asked := 0
	bubble(t, func(r request) string {
		switch r.Line {
		case "peek 1":
			asked++
			return "FOUND 1 100000\r\n" + strings.Repeat("x", 1000) // the rest of the body is never sent
		case "peek 2":
			return "FOUND 2 3\r\nabc\r\n"
		}
		return normal
	}, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Engine.MaxReply = 50_000 })
		defer end(t, c)
		_, err := c.Peek(bg, 1)
		require.ErrorIs(t, err, fdengine.ErrTooLarge)
		require.Equal(t, carry.Answered, fdengine.FateOf(err))
		got, err := c.Peek(bg, 2)
		require.NoError(t, err)
		require.Equal(t, Peeked{2, []byte("abc")}, got)
		require.Equal(t, 1, asked)
		require.Equal(t, 2, s.Conns())
	})
}

func TestAPutOverTheLimitIsNotSent(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)
		_, err := c.Put(bg, &Put{Body: make([]byte, DefaultMaxJobSize+1)})
		require.ErrorIs(t, err, ErrJobTooBig)
		require.ErrorIs(t, err, fdengine.ErrTooLarge)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		for _, tube := range []string{"a b", "a\r\nquit", "-a", strings.Repeat("a", 201)} {
			require.Error(t, c.Do(bg, StatsTube(tube)))
			require.Error(t, c.Do(bg, PauseTube(tube, 0)))
		}
		require.Error(t, c.Do(bg, Kick("", -1)))
		require.Zero(t, s.Conns())
	})
}

// Bodies must be returned intact even if their final CRLF falls on a read boundary.
func TestPeekedBodiesSurviveAnyReadSize(t *testing.T) {
	var size int
	for _, buffer := range []int{1, 511, 1 << 20} {
		bubble(t, func(r request) string {
			if r.Line == "peek 1" {
				return fmt.Sprintf("FOUND 1 %d\r\n%s\r\n", size, replyLikeBody(size))
			}
			return normal
		}, func(t *testing.T, s *fake) {
			s.net.Pipe = memnet.Options{ToClient: buffer}
			c := s.client(t, nil)
			defer end(t, c)
			for _, size = range []int{0, 1, 2, 509, 510, 511, 512, 2100, 4095, 4096, 8190, 16384, 65534, 65536} {
				if buffer == 1 && size > 5000 {
					continue
				}
				got, err := c.Peek(bg, 1)
				require.NoError(t, err)
				require.Equal(t, replyLikeBody(size), string(got.Body))
				_, err = c.Put(bg, &Put{Body: []byte("n")})
				require.NoError(t, err)
			}
			require.Equal(t, 1, s.Conns())
		})
	}
}

// replyLikeBody returns a body of the given size that consists of text that looks like replies.
func replyLikeBody(size int) string {
	const line = "\r\nRESERVED 1 1\r\n"
	return strings.Repeat(line, size/len(line)+1)[:size]
}

var _ io.Closer = (*Client)(nil)
