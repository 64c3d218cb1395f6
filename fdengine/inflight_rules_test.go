package fdengine_test

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// paddedEcho returns a command whose request has about size bytes.
func paddedEcho(token string, size int) *scripted.Cmd {
	return &scripted.Cmd{Token: token, Args: []string{strings.Repeat("x", size)}}
}

// A reply that arrives while the engine has yet to copy the end of a request is not the reply to it (P2).
func TestReplyBeforeTheEndOfARequestIsUnsolicited(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.conn(0).Out().Freeze()
		large := paddedEcho("large", 300<<10)
		result := r.later(bg, large)
		synctest.Wait()

		r.server.Conn(0).Push([]byte("+surplus\r\n"))
		require.NoError(t, <-result)
		require.Equal(t, "large", large.Reply)
		require.EqualValues(t, 1, r.Stats().Cuts)
	})
}

// A caller that waits for room gets it with the reply that frees it.
func TestReplyAdmitsAWaitingCallAtOnce(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{WindowBytes: 100, QueueBytes: 100}}, func(t *testing.T, r *rig) {
		cmds := []fdengine.Command{paddedEcho("a", 150), paddedEcho("b", 150)}
		require.Zero(t, took(func() { require.NoError(t, r.DoBatch(bg, cmds, nil)) }))
	})
}

// ReadTimeout does not run for a command that is still being written, even after an earlier reply.
func TestReadTimeoutWaitsForASlowWrite(t *testing.T) {
	s := script{"a": always(scripted.Delay(10 * ms))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
		a := r.later(bg, scripted.Echo("a"))
		synctest.Wait()
		r.conn(0).Out().Freeze()
		b := r.later(bg, paddedEcho("b", 100<<10))

		pass(3 * time.Second)
		r.conn(0).Out().Thaw()
		require.NoError(t, <-a)
		require.NoError(t, <-b)
		require.Zero(t, r.Stats().Cuts)
	})
}

// A slow OnPush starts no ReadTimeout on a connection that awaits no reply.
func TestSlowPushKeepsAnIdleConn(t *testing.T) {
	o := fdengine.Options{OnPush: func([]byte) { time.Sleep(10 * ms) }}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.Conn(0).Push(scripted.PushFrame("x"))
		pass(time.Minute)
		require.Zero(t, r.Stats().Cuts)
	})
}

// Each 16 KiB of a reply extend ReadTimeout once. Single bytes behind them do not.
func TestTrickleAfterProgressTimesOut(t *testing.T) {
	s := script{"a": always(scripted.Reply("$100000\r\n" + strings.Repeat("x", 20<<10)))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
		result := r.later(bg, scripted.Echo("a"))
		for range 4 {
			pass(300 * ms)
			r.server.Conn(0).Push([]byte("x"))
		}

		require.Len(t, result, 1)
		failsAs(t, <-result, carry.MaybeExecuted, os.ErrDeadlineExceeded)
	})
}

// Withdraw does not affect a later submission of the same command, even within one delivery.
func TestWithdrawSparesALaterSubmission(t *testing.T) {
	push := scripted.PushFrame("x")
	s := script{"a": always(scripted.Action{Reply: append([]byte("+a\r\n"), push[:2]...)})}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		a := scripted.Echo("a")
		a.OnDecode = func(fdengine.Reply) { time.Sleep(10 * ms) }
		result := r.later(bg, a)
		synctest.Wait()

		r.server.Conn(0).Push(push[2:])
		synctest.Wait()
		o := new(outcomes)
		again := paddedEcho("again", 40<<10) // large enough to be written during the delivery
		r.Withdraw(again)
		submitAll(t, r, o, again)

		require.NoError(t, <-result)
		synctest.Wait()
		ok(t, o, again)
	})
}
