package fdengine_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
)

func TestWithdrawFailsOneCommandWithItsFate(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		o, cmds := &outcomes{}, echoes("c", 3, carry.Replay)
		submitAll(t, r, o, cmds[:2]...)
		r.Withdraw(cmds[0])
		r.listen()
		pass(time.Second)
		r.server.FreezeReplies(true)
		submitAll(t, r, o, cmds[2])
		pass(time.Second)
		r.Withdraw(cmds[2])
		r.server.FreezeReplies(false)
		pass(time.Second)
		failed(t, o, cmds[0], carry.NotSent, context.Canceled)
		failed(t, o, cmds[2], carry.MaybeExecuted, context.Canceled)
		ok(t, o, cmds[1])
		require.Equal(t, tokens(cmds[1:]), r.server.Order())
	})
}
