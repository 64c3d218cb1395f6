package redis

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestUnusualValidFramesKeepRepliesInSync(t *testing.T) {
	for name, frame := range map[string]string{
		"600 KB simple string": "+" + strings.Repeat("s", 600<<10) + "\r\n", "empty bulk": "$0\r\n\r\n", "null bulk": "$-1\r\n",
		"null array": "*-1\r\n", "null": "_\r\n", "set": "~2\r\n:1\r\n:2\r\n", "map": "%2\r\n+known\r\n:1\r\n+unknown\r\n*1\r\n_\r\n",
		"attribute": "|1\r\n+ttl\r\n:3\r\n+x\r\n",
	} {
		bubble(t, scripted.Options{Script: onceAt("odd", scripted.Reply(frame))}, Options{}, func(t *testing.T, r *rig) {
			odd, next := Get("odd"), Echo("next")
			for _, err := range submitAll(t, r, []*Cmd{odd, next}) {
				require.NoError(t, err, name)
			}
			// Decoding the reply as the wrong type fails, but must not affect the next reply.
			_, err := odd.Int64()
			require.Error(t, err, name)
			got, err := next.Text()
			require.NoError(t, err, name)
			require.Equal(t, "next", got, name)
			require.Equal(t, 1, r.server.Conns(), name)
		})
	}
}

func TestPushesGoToTheHandlerAndNeverToACommand(t *testing.T) {
	push := string(scripted.PushFrame("invalidate", "k"))
	var pushes atomic.Int32
	o := Options{OnPush: func(frame []byte) {
		if string(frame) != push {
			panic("not the push")
		}
		if pushes.Add(1) == 2 {
			panic("a handler may panic")
		}
	}}
	bubble(t, scripted.Options{Script: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
		// The pushes surround the reply.
		return scripted.Action{PushBefore: []byte(push), PushAfter: []byte(push + push)}
	}}, o, func(t *testing.T, r *rig) {
		var cmds []*Cmd
		for i := range 50 {
			cmds = append(cmds, Incr(fmt.Sprintf("t%d", i)))
		}
		for i, err := range submitAll(t, r, cmds) {
			require.NoError(t, err)
			got, err := cmds[i].Text()
			require.NoError(t, err)
			require.Equal(t, fmt.Sprintf("t%d", i), got)
		}
		r.server.Conn(0).Push([]byte(push)) // a push without a reply, on an idle connection
		require.NoError(t, r.Do(context.Background(), Echo("last")))
		synctest.Wait()
		require.EqualValues(t, 50*3+1+3, pushes.Load())
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestAPanicOfOnPushIsLoggedForALentConn(t *testing.T) {
	var log lockedBuffer
	o := logTo(&log)
	o.OnPush = func([]byte) { panic("in the handler") }
	pushing := func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Action{PushBefore: []byte(scripted.PushFrame("invalidate", "k"))}
	}
	bubble(t, scripted.Options{Script: pushing}, o, func(t *testing.T, r *rig) {
		conn, err := r.Lend(bg)
		require.NoError(t, err)
		defer conn.Close()

		require.NoError(t, conn.Do(bg, Echo("a")))
		synctest.Wait()
		require.Contains(t, log.text(), "in the handler")
	})
}
