package redis

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/proto/resp"
)

var plainFrames = []string{"+OK\r\n", "_\r\n", "$-1\r\n", ":0\r\n", ":123456789012345\r\n", "$0\r\n\r\n", "$2\r\n\r\n\r\n", "$3\r\nabc\r\n"}

func FuzzPlainFrameAgreesWithTheScanner(f *testing.F) {
	for _, frame := range append(plainFrames, ":-1\r\n", ":\r\n", ":99999999999999999999\r\n", "$01\r\na\r\n", ":01\r\n", "$1\r\nab\r\n", "-OK\r\n") {
		for end := range len(frame) + 1 {
			f.Add([]byte(frame[:end]))
		}
	}
	f.Fuzz(func(t *testing.T, buf []byte) {
		frame, value := plainFrame(buf)
		if frame == nil {
			require.NotContains(t, plainFrames, string(buf))
			return
		}
		n, _, kind, err := resp.NewScanner(resp.Limits{}).Next(buf)
		require.NoError(t, err)
		require.Equal(t, resp.Reply, kind)
		require.Equal(t, buf[:n], frame)
		want, _ := bulkValue(frame)
		require.Equal(t, want, value)
	})
}

// OnReply makes the engine deliver replies one at a time. Results, counters and samples must be the
// same with and without OnReply, whichever frames come between the plain replies.
func TestPlainRepliesMatchSingleDelivery(t *testing.T) {
	others := []string{"-ERR no\r\n", ":-1\r\n", "+PONG\r\n", ">2\r\n+a\r\n+b\r\n+OK\r\n", "|1\r\n+a\r\n+b\r\n:1\r\n", "*1\r\n:1\r\n"}
	play := func(seed uint64, onReply func([]byte)) (seen []string) {
		random := rand.New(rand.NewPCG(seed, 3))
		replies := make([]string, 3+random.IntN(40))
		for i := range replies {
			replies[i] = plainFrames[random.IntN(len(plainFrames))]
			if random.IntN(6) == 0 {
				replies[i] = others[random.IntN(len(others))]
			}
		}
		if seed%4 == 0 { // add a reply over MaxReply, after which the connection delivers no more
			replies[len(replies)-2] = string(scripted.AppendBulk(nil, strings.Repeat("x", 2000)))
		}
		// The server sends all replies in one piece, once it has the last request.
		server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			if req.Attempt > 1 {
				return scripted.Action{}
			}
			if req.Token() == fmt.Sprint(len(replies)-1) {
				return scripted.Reply(strings.Join(replies, ""))
			}
			return scripted.Action{NoReply: true}
		}}
		samples := sampleCount(0)
		bubble(t, server, Options{Engine: fdengine.Options{OnReply: onReply, MaxReply: 1000, Observer: &samples}}, func(t *testing.T, r *rig) {
			p := r.Pipeline()
			var results []func() (string, error)
			for i := range replies {
				switch key := fmt.Sprint(i); random.IntN(4) {
				case 0:
					results = append(results, textOf(p.Set(key, "v")))
				case 1:
					results = append(results, textOf(p.Get(key)))
				case 2:
					results = append(results, textOf(p.GetBytes(key)))
				default:
					results = append(results, textOf(p.Incr(key)))
				}
			}
			seen = append(seen, fmt.Sprint(p.Exec(bg)))
			for _, result := range results {
				seen = append(seen, fmt.Sprint(result()))
			}
			_, err := r.Shutdown(bg)
			require.NoError(t, err)
			s := r.Client.Stats().Engine
			seen = append(seen, fmt.Sprint(s.Answered, s.Maybe, s.Replies, s.InFlightBytes, s.QueueBytes))
			require.EqualValues(t, s.Settled, samples)
		})
		return seen
	}
	for seed := range uint64(sized(24, 400)) {
		seed += *pipelineSeed
		require.Equal(t, play(seed, func([]byte) {}), play(seed, nil), "seed %d", seed)
	}
}

// sampleCount is an Observer that counts the samples.
type sampleCount int

func (n *sampleCount) Observe(ev fdengine.Event) { *n += sampleCount(len(ev.Samples)) }
