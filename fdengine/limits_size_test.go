package fdengine_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// The files limits_*_test.go try each limit at its value, which is allowed, and one beyond it. This
// file has the limits on a single request or reply.

// A request of MaxRequest bytes is sent. A longer one fails unsent and alone, wherever it stands.
func TestLimitMaxRequest(t *testing.T) {
	const limit = 100
	sizes := []int{limit + 1, limit, limit, limit + 1, limit / 2, limit / 2, limit + 1}
	forEachRoute(t, allRoutes, setup{Engine: fdengine.Options{MaxRequest: limit}}, func(t *testing.T, r *rig, via route) {
		cmds := requestsOfSizes(sizes...)
		for i, err := range via.send(r, cmds...) {
			if sizes[i] > limit {
				failsAs(t, err, carry.NotSent, fdengine.ErrTooLarge)
			} else {
				require.NoError(t, err)
				require.Equal(t, cmds[i].Token, cmds[i].Reply)
			}
		}
		require.Equal(t, []string{"1", "2", "4", "5"}, r.server.Order())
		require.EqualValues(t, 3, r.Stats().Rejected)
	})
}

// A reply of MaxReply bytes is delivered. A longer one fails its command, which is not sent again.
func TestLimitMaxReply(t *testing.T) {
	const limit = 100
	forEachRoute(t, allRoutes, setup{Engine: fdengine.Options{MaxReply: limit}}, func(t *testing.T, r *rig, via route) {
		atLimit := scripted.ReplayEcho(textOfBulk(limit))
		above := scripted.ReplayEcho(textOfBulk(limit + 1))
		after := scripted.ReplayEcho("after")

		errs := via.send(r, scripted.ReplayEcho("before"), atLimit, above, after, scripted.ReplayEcho("last"))
		require.NoError(t, errors.Join(errs[0], errs[1], errs[3], errs[4]))
		require.Equal(t, atLimit.Token, atLimit.Reply)
		require.Equal(t, after.Token, after.Reply)

		failsAs(t, errs[2], carry.Answered, fdengine.ErrTooLarge)
		require.Zero(t, above.Decodes)
		require.Equal(t, 1, r.server.Executions(above.Token))
	})
}

// MaxReply limits the sum of a reply's frames, and also applies to a frame that is still arriving.
// Exchange's MaxFrame limits each frame by itself. The default of both is 512 MiB.
func TestLimitOfRepliesByShape(t *testing.T) {
	bulk := func(size int) string { return string(scripted.AppendBulk(nil, textOfBulk(size))) }
	announce := func(size int) string { return "$" + itoa(size-len("$536870898\r\n\r\n")) + "\r\n" }
	tooLarge := fdengine.ErrTooLarge
	waits := os.ErrDeadlineExceeded

	for name, c := range map[string]struct {
		limit, frames    int
		reply            string
		engine, exchange error
	}{
		"one frame":             {100, 1, bulk(100), nil, nil},
		"one frame, above":      {100, 1, bulk(101), tooLarge, tooLarge},
		"two frames":            {100, 2, bulk(60) + bulk(40), nil, nil},
		"two frames, above":     {100, 2, bulk(60) + bulk(41), tooLarge, nil},
		"announced":             {100, 1, bulk(100)[:10], waits, waits},
		"announced, above":      {100, 1, bulk(101)[:10], tooLarge, tooLarge},
		"unannounced":           {100, 1, "+" + strings.Repeat("x", 97), waits, waits},
		"unannounced, above":    {100, 1, "+" + strings.Repeat("x", 99), tooLarge, tooLarge},
		"default":               {0, 1, announce(512 << 20), waits, waits},
		"default, above":        {0, 1, announce(512<<20 + 1), tooLarge, tooLarge},
		"behind a largest push": {100, 1, ">1\r\n" + bulk(96) + bulk(100), nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			o := setup{Server: script{"c": always(scripted.Reply(c.reply))}.options(), Engine: fdengine.Options{MaxReply: c.limit}}
			bubble(t, o, func(t *testing.T, r *rig) {
				cmd := &scripted.Cmd{Token: "c", Traits: fdengine.Spec{Frames: c.frames}}
				require.ErrorIs(t, r.Do(bg, cmd), c.engine)

				conn, err := r.leaser.Lease(bg)
				require.NoError(t, err)
				defer r.leaser.Remove(conn, nil)
				_, err = fdengine.Exchange(bg, conn, cmd, fdengine.ExchangeOptions{Protocol: scripted.NewProtocol(), MaxFrame: c.limit, ReadTimeout: time.Second})
				require.ErrorIs(t, err, c.exchange)
			})
		})
	}
}

// A command may have 65,535 reply frames, and skip all but the last.
func TestLimitFrames(t *testing.T) {
	const limit = 65535
	reply := strings.Repeat("\n", limit-1) + "last\n"
	o := setup{Server: script{"c": always(scripted.Reply(reply))}.options()}
	o.Engine.Protocol = func() fdengine.Protocol { return lineFrames{} }
	bubble(t, o, func(t *testing.T, r *rig) {
		request := string(scripted.AppendRequest(nil, "ECHO", "c"))
		atLimit := &lineCmd{request: request, spec: fdengine.Spec{Frames: limit, Skip: limit - 1}}
		require.NoError(t, r.Do(bg, atLimit))
		require.Equal(t, "last\n", atLimit.reply)

		for _, above := range []fdengine.Spec{{Frames: limit + 1}, {Frames: limit, Skip: limit}} {
			failsAs(t, r.Do(bg, &lineCmd{request: request, spec: above}), carry.NotSent)
		}
		require.Equal(t, 1, r.server.Executions("c"))
	})
}

// A caller writes a request itself if it is below 64 KiB, or with TLS at most 4 KiB.
func TestLimitOfALoneWrite(t *testing.T) {
	for exact, limit := range map[bool]int{true: 64<<10 - 1, false: 4 << 10} {
		loneBubble(t, setup{}, exact, func(t *testing.T, r *loneRig) {
			require.NoError(t, r.doAlone(bg, own(requestOfSize("at", limit))))

			before := enginehook.LoneCalls(r.Engine)
			require.NoError(t, r.Do(bg, own(requestOfSize("above", limit+1))))
			require.Equal(t, before, enginehook.LoneCalls(r.Engine))
		})
	}
}

// Each 16 KiB of a reply restart ReadTimeout. One byte less does not.
func TestLimitOfReadProgress(t *testing.T) {
	const progress = 16 << 10
	for pieces, want := range map[[2]int]error{
		{progress, progress}:     nil,
		{progress - 1, progress}: os.ErrDeadlineExceeded,
		{progress, progress - 1}: os.ErrDeadlineExceeded,
	} {
		server := scripted.Options{Script: func(c *scripted.ServerConn, _ scripted.Request) scripted.Action {
			for _, text := range []string{"+" + strings.Repeat("x", pieces[0]-1), strings.Repeat("x", pieces[1])} {
				time.Sleep(900 * ms)
				_, _ = c.NetConn().Write([]byte(text))
			}
			return scripted.Action{Delay: 900 * ms, Reply: []byte("\r\n")}
		}}

		bubble(t, setup{Server: server, Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
			require.ErrorIs(t, r.Do(bg, scripted.Echo("c")), want)

			conn, err := r.leaser.Lease(bg)
			require.NoError(t, err)
			defer r.leaser.Remove(conn, nil)
			_, err = fdengine.Exchange(bg, conn, scripted.Echo("c"), fdengine.ExchangeOptions{Protocol: scripted.NewProtocol(), ReadTimeout: time.Second})
			require.ErrorIs(t, err, want)
		})
	}
}
