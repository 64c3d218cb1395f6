package fdengine_test

import (
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

type wakingProtocol struct{ fdengine.Protocol }

func (wakingProtocol) WakeUp() string { return emptyLine }

// wakeUpRig has a protocol that asks for wake-ups. Its server takes 10 ms for the token "quick" and
// three seconds for "slow", and never answers "never".
type wakeUpRig struct {
	*rig
	outcomes outcomes
	wakeUps  atomic.Int32 // as the server counts them
	// nextWrite, if set, replaces the next Write.
	nextWrite atomic.Pointer[func() (int, error)]
}

func wakeUpBubble(t *testing.T, o fdengine.Options, f func(t *testing.T, r *wakeUpRig)) {
	w := new(wakeUpRig)
	o.Protocol = func() fdengine.Protocol { return wakingProtocol{scripted.NewProtocol()} }
	server := script{
		"quick": always(scripted.Delay(10 * ms)), "slow": always(scripted.Delay(3 * time.Second)), "never": always(scripted.Stall()),
	}.options()
	server.OnEmptyLine = func(*scripted.ServerConn) { w.wakeUps.Add(1) }
	bubble(t, setup{Server: server, Engine: o, Wrap: w.wrap}, func(t *testing.T, r *rig) {
		w.rig = r
		require.NoError(t, r.Ping(t.Context()))
		f(t, w)
	})
}

func (r *wakeUpRig) wrap(c net.Conn) net.Conn {
	return &faultyConn{Conn: c.(*memnet.Conn), write: func(b []byte) (int, error) {
		if f := r.nextWrite.Swap(nil); f != nil {
			return (*f)()
		}
		return c.Write(b)
	}}
}

// arm returns a command that a read has left unanswered.
func (r *wakeUpRig) arm(token string) *scripted.Cmd {
	cmd := scripted.Echo(token)
	submitAll(r.t, r, &r.outcomes, scripted.Echo("quick"), cmd)
	pass(10 * ms)
	return cmd
}

func (r *wakeUpRig) blockWrites() {
	r.conn(0).Out().Freeze()
	r.conn(0).Out().SetBuffer(1)
}

func TestSequentialCallsGetNoWakeUp(t *testing.T) {
	wakeUpBubble(t, fdengine.Options{}, func(t *testing.T, r *wakeUpRig) {
		r.arm("quick") // its reply disarms the wake-up
		pass(10 * ms)
		for range 3 {
			require.NoError(t, r.Do(t.Context(), scripted.Echo("slow")))
		}
		require.Zero(t, r.wakeUps.Load())
	})
}

func TestOneWakeUpPassesAFullWindowInADrain(t *testing.T) {
	wakeUpBubble(t, fdengine.Options{Window: 2}, func(t *testing.T, r *wakeUpRig) {
		cmds := []*scripted.Cmd{r.arm("slow"), scripted.Echo("sent"), scripted.Echo("queued")}
		submitAll(t, r, &r.outcomes, cmds[1:]...)
		_, err := r.Shutdown(t.Context())
		require.NoError(t, err)
		ok(t, &r.outcomes, cmds...)
		require.EqualValues(t, 1, r.wakeUps.Load())
		require.EqualValues(t, 5, r.Stats().Sent)
	})
}

func TestPushesDoNotPostponeAWakeUp(t *testing.T) {
	wakeUpBubble(t, fdengine.Options{}, func(t *testing.T, r *wakeUpRig) {
		r.arm("slow")
		for range 6 {
			_, err := r.server.Conn(0).NetConn().Write(scripted.PushFrame("news"))
			require.NoError(t, err)
			pass(10 * ms)
		}
		require.EqualValues(t, 1, r.wakeUps.Load())
	})
}

func TestWakeUpChangesNoOutcome(t *testing.T) {
	for name, fault := range map[string]func(*wakeUpRig){
		"sent":    func(*wakeUpRig) {},
		"blocked": (*wakeUpRig).blockWrites,
		"short":   func(r *wakeUpRig) { r.conn(0).Out().ShortWrites(1, nil) },
		"failed":  func(r *wakeUpRig) { r.conn(0).Out().ShortWrites(1, syscall.EPIPE) },
	} {
		t.Run(name, func(t *testing.T) {
			o := fdengine.Options{ReadTimeout: 5 * time.Second, WriteTimeout: time.Second}
			wakeUpBubble(t, o, func(t *testing.T, r *wakeUpRig) {
				slow, never := r.arm("slow"), scripted.Echo("never")
				submitAll(t, r, &r.outcomes, never)
				pass(0)
				fault(r)
				pass(3*time.Second + o.ReadTimeout - ms)
				ok(t, &r.outcomes, slow)
				require.Equal(t, 2, r.outcomes.count())
				pass(20 * ms)
				failed(t, &r.outcomes, never, carry.MaybeExecuted)
				require.NoError(t, r.Do(t.Context(), scripted.Echo("next")))
				require.Equal(t, []string{"next"}, r.server.ConnTokens(1))
			})
		})
	}
}

func TestBlockedWakeUpTimesOutForAQueuedCommand(t *testing.T) {
	wakeUpBubble(t, fdengine.Options{ReadTimeout: -1, WriteTimeout: time.Second}, func(t *testing.T, r *wakeUpRig) {
		never := r.arm("never")
		r.blockWrites()
		pass(time.Minute)
		began := time.Now()
		require.NoError(t, r.Do(t.Context(), scripted.Echo("next")))
		require.LessOrEqual(t, time.Since(began), time.Second)
		synctest.Wait() // callbacks run on a goroutine of their own
		failed(t, &r.outcomes, never, carry.MaybeExecuted, os.ErrDeadlineExceeded)
	})
}

// A wake-up follows 40 ms after the last reply, once for each stall, and however old the last write is.
func TestWakeUpFollowsEachStall(t *testing.T) {
	wakeUpBubble(t, fdengine.Options{WriteTimeout: time.Second}, func(t *testing.T, r *wakeUpRig) {
		cmds := []*scripted.Cmd{scripted.Echo("slow"), scripted.Echo("quick"), scripted.Echo("slow"), scripted.Echo("slow")}
		submitAll(t, r, &r.outcomes, cmds...)
		began := time.Now()
		for stalls, lastReply := range []time.Duration{3010 * ms, 6010 * ms} {
			pass(time.Until(began.Add(lastReply + 39*ms)))
			require.EqualValues(t, stalls, r.wakeUps.Load())
			pass(7 * ms)
			require.EqualValues(t, stalls+1, r.wakeUps.Load())
		}

		pass(4 * time.Second)
		ok(t, &r.outcomes, cmds...)
		require.EqualValues(t, 2, r.wakeUps.Load())
	})
}

// Nothing is written behind a wake-up that has failed or is incomplete.
func TestFailedWakeUpEndsItsConnection(t *testing.T) {
	for name, write := range map[string]func() (int, error){
		"short":  func() (int, error) { return 1, nil },
		"failed": func() (int, error) { return 0, syscall.EPIPE },
		"panics": func() (int, error) { panic("bug") },
	} {
		wakeUpBubble(t, fdengine.Options{WriteTimeout: time.Second}, func(t *testing.T, r *wakeUpRig) {
			r.arm("slow")
			submitAll(t, r, &r.outcomes, scripted.Echo("slow"))
			synctest.Wait()
			r.nextWrite.Store(&write)
			pass(100 * ms)
			require.NoError(t, r.Do(bg, scripted.Echo("next")), name)
			require.Zero(t, r.wakeUps.Load(), name)
			require.Equal(t, []string{"next"}, r.server.ConnTokens(1), name)
			if name == "failed" {
				require.ErrorIs(t, r.leaser.Reasons()[0], syscall.EPIPE)
			}
		})
	}
}

// A wake-up that was sent leaves no timeout behind. One that blocks has WriteTimeout from the last reply.
func TestWakeUpIsBoundedByWriteTimeout(t *testing.T) {
	for _, blocked := range []bool{false, true} {
		wakeUpBubble(t, fdengine.Options{WriteTimeout: time.Second}, func(t *testing.T, r *wakeUpRig) {
			slow := r.arm("slow")
			if blocked {
				r.blockWrites()
			}
			pass(4*time.Second + 10*ms)
			ok(t, &r.outcomes, slow)
			require.Equal(t, blocked, r.conn(0).Closed())
		})
	}
}

func TestWakeUpWithoutWriteTimeoutMayBlock(t *testing.T) {
	wakeUpBubble(t, fdengine.Options{WriteTimeout: -1}, func(t *testing.T, r *wakeUpRig) {
		slow := r.arm("slow")
		r.blockWrites()
		pass(10 * time.Second)
		ok(t, &r.outcomes, slow)
		require.False(t, r.conn(0).Closed())
	})
}
