package beanstalkd

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

func TestPutEncodingRoundsUpTimesAndAppliesDefaults(t *testing.T) {
	for _, tc := range []struct {
		p    Put
		want string
	}{
		{Put{}, "put 0 0 60 0\r\n\r\n"},
		{Put{Body: []byte("x\r\n"), Priority: math.MaxUint32, Delay: time.Millisecond, TTR: 1001 * time.Millisecond}, "put 4294967295 1 2 3\r\nx\r\n\r\n"},
		{Put{Body: []byte("x"), Delay: time.Minute, TTR: time.Second, Tube: "t"}, "use t\r\nput 0 60 1 1\r\nx\r\n"},
		{Put{TTR: math.MaxUint32 * time.Second}, "put 0 0 4294967295 0\r\n\r\n"},
	} {
		got, err := tc.p.AppendRequest([]byte("before"))
		require.NoError(t, err)
		require.Equal(t, "before"+tc.want, string(got))
	}
	for _, p := range []Put{
		{TTR: -1}, {Delay: -1}, {TTR: math.MaxUint32*time.Second + 1}, {Delay: math.MaxInt64}, {Tube: "a b"}, {Tube: "-a"}, {Tube: strings.Repeat("a", 201)}, {Tube: "a\r\nquit"},
	} {
		got, err := p.AppendRequest([]byte("before"))
		require.Error(t, err)
		require.Equal(t, "before", string(got))
	}
}

func TestPutIsReplayableOnlyWithReplaySet(t *testing.T) {
	require.Equal(t, fdengine.Spec{}, new(Put).Spec())
	p := &Put{Replay: true, Budget: 7, Timeout: time.Second, Tube: "t"}
	require.Equal(t, fdengine.Spec{Class: carry.Replay, Budget: 7, Timeout: time.Second, Frames: 2}, p.Spec())
}

func TestEncodingAndDecodingAPutDoesNotAllocate(t *testing.T) {
	p := &Put{Body: make([]byte, 100)}
	buf := make([]byte, 0, 256)
	reply := []byte("INSERTED 123456\r\n")
	require.Zero(t, testing.AllocsPerRun(100, func() {
		_ = p.Spec()
		buf, _ = p.AppendRequest(buf[:0])
		if p.Verdict(reply, false).Conn != fdengine.Keep || p.DecodeReply(fdengine.Reply{Frame: reply, Sends: 1}) != nil {
			t.Fatal("refused")
		}
	}))
	require.EqualValues(t, 123456, p.ID)
}

func TestZeroCmdIsNotSent(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)
		require.Equal(t, carry.NotSent, fdengine.FateOf(c.Do(bg, new(Cmd))))
		require.Zero(t, s.Conns(), "not even dialed")
	})
}

func TestSingleTubeClientRejectsOtherTubes(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Tube = "mine" })
		defer end(t, c)
		_, err := c.Put(bg, &Put{Body: []byte("a")})
		require.NoError(t, err)
		_, err = c.PutIn(bg, "mine", &Put{Body: []byte("b")})
		require.NoError(t, err)
		_, err = c.PutIn(bg, "other", &Put{Body: []byte("c")})
		require.ErrorIs(t, err, ErrOtherTube)
		require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		require.Equal(t, []string{"put 0 0 60 1", "put 0 0 60 1"}, s.lines(0))
		for _, j := range s.Jobs() {
			require.Equal(t, "mine", j.Tube)
		}
	})
}

func TestManyTubesSendsUseBeforeEachCommand(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.Tube, o.ManyTubes = "own", true })
		var cmds []fdengine.Command
		for i := range 300 {
			tube := []string{"", "a", "b"}[i%3]
			cmds = append(cmds, &Put{Body: fmt.Appendf(nil, "%s%d", tube, i), Tube: tube}, Kick(tube, 1))
		}
		require.NoError(t, c.DoBatch(bg, cmds, nil))
		end(t, c)
		lines := s.lines(0)
		require.Len(t, lines, 4*300)
		for i := 0; i < len(lines); i += 2 {
			require.Equal(t, "use "+[]string{"own", "a", "b"}[i/4%3], lines[i])
		}
		for i, cmd := range cmds {
			if p, ok := cmd.(*Put); ok {
				require.EqualValues(t, i/2+1, p.ID)
				require.Equal(t, cmp.Or(p.Tube, "own"), s.Jobs()[p.ID-1].Tube)
				require.Equal(t, string(p.Body), s.Jobs()[p.ID-1].Body)
			}
		}
	})
}

// If beanstalkd refuses a `use`, it still stores the following put, in the previously used tube.
func TestPutInWrongTubeReportsIDWithoutRetry(t *testing.T) {
	bubble(t, replyTo("use full", "OUT_OF_MEMORY\r\n", nil), func(t *testing.T, s *fake) {
		c := s.client(t, func(o *Options) { o.ManyTubes = true })
		defer end(t, c)
		_, err := c.PutIn(bg, "full", &Put{Body: []byte("x"), Replay: true})
		var wrong *WrongTubeError
		require.ErrorAs(t, err, &wrong)
		require.Equal(t, "full", wrong.Tube)
		require.EqualValues(t, 1, wrong.ID)
		require.ErrorIs(t, err, ErrOutOfMemory)
		require.Equal(t, carry.Answered, fdengine.FateOf(err))
		require.Equal(t, 1, s.stored("x"))
		_, err = c.PutIn(bg, "fine", &Put{Body: []byte("y")})
		require.NoError(t, err)
		require.Equal(t, 1, s.Conns())
	})
}

func TestOnlyARefusedPutIsRetriedSlowly(t *testing.T) {
	for _, tc := range []struct {
		cmd         fdengine.Command
		manyTubes   bool
		outage      time.Duration
		least, most int // sends
	}{
		{&Put{}, false, 5 * time.Second, 6, 6},
		{&Put{Tube: "other"}, true, 5 * time.Second, 6, 6},
		{&Put{}, false, 200 * time.Millisecond, 2, 2},
		{Peek(1), false, 5 * time.Second, 12, 2000},
	} {
		sends := 0
		bubble(t, func(r request) string {
			if verb, _, _ := strings.Cut(r.Line, " "); verb != "put" && verb != "peek" {
				return normal
			}
			sends++
			return "OUT_OF_MEMORY\r\n"
		}, func(t *testing.T, s *fake) {
			c := s.client(t, func(o *Options) {
				o.ManyTubes = tc.manyTubes
				o.Engine.MaxOutage = tc.outage
			})
			defer end(t, c)

			began := time.Now()
			require.ErrorIs(t, c.Do(bg, tc.cmd), ErrOutOfMemory)
			require.InDelta(t, tc.outage.Seconds(), time.Since(began).Seconds(), 0.1)
		})
		require.GreaterOrEqual(t, sends, tc.least)
		require.LessOrEqual(t, sends, tc.most)
	}
}

// A bare number is nanoseconds, and would become a TTR of one second.
func TestTTRWithoutAUnitIsRefused(t *testing.T) {
	bubble(t, nil, func(t *testing.T, s *fake) {
		c := s.client(t, nil)
		defer end(t, c)

		err := c.Do(bg, &Put{TTR: 60})
		require.ErrorIs(t, err, fdengine.ErrNotSent)
		require.ErrorContains(t, err, "60 * time.Second")
		require.Empty(t, s.Jobs())

		require.NoError(t, c.Do(bg, &Put{TTR: time.Millisecond}))
	})
}
