package fdengine_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestCloseFromHookDoesNotDeadlock(t *testing.T) {
	hooks := map[string]func(o *setup, closer func()){
		"gate": func(o *setup, f func()) {
			o.Engine.Gate = func(context.Context, fdengine.Command) error { f(); return nil }
		},
		"push":     func(o *setup, f func()) { o.Engine.OnPush = func([]byte) { f() } },
		"observer": func(o *setup, f func()) { o.Engine.Observer = &events{then: func(fdengine.Event) { f() }} },
		"protocol": func(o *setup, f func()) {
			o.Engine.Protocol = func() fdengine.Protocol { f(); return scripted.NewProtocol() }
		},
		"complete": func(*setup, func()) {}, "decode": func(*setup, func()) {},
	}
	for name, hook := range hooks {
		t.Run(name, func(t *testing.T) {
			var r *rig
			o := setup{Server: script{"a": always(scripted.Action{PushBefore: scripted.PushFrame("x")})}.options()}
			hook(&o, func() { _ = r.Close() })
			bubble(t, o, func(t *testing.T, rr *rig) {
				r = rr
				oc := &outcomes{}
				a, b := scripted.Echo("a"), scripted.Echo("b")
				switch name {
				case "complete":
					oc.then = func(fdengine.Command, error) { _ = r.Close() }
				case "decode":
					a.OnDecode = func(fdengine.Reply) { _ = r.Close() }
				}
				n := 0
				for _, c := range []*scripted.Cmd{a, b} {
					if r.Submit(bg, c, oc) == nil {
						n++
					}
				}
				pass(time.Second)
				<-r.Done()
				require.Equal(t, n, oc.count())
			})
		})
	}
}

// A completion may submit commands and wait for their replies, because it does not run on the
// reader's goroutine.
func TestCompletionMayCallEngine(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		inner := &outcomes{}
		o := &outcomes{then: func(cmd fdengine.Command, _ error) {
			token := cmd.(*scripted.Cmd).Token
			require.NoError(t, r.Do(bg, scripted.Echo(token+"-do")))
			require.NoError(t, r.DoBatch(bg, commands(echoes(token+"-batch", 20, carry.NoRetry)), nil))
			require.NoError(t, r.TrySubmit(scripted.Echo(token+"-try"), inner))
			require.NoError(t, r.Submit(bg, scripted.Echo(token+"-submit"), inner))
			require.NoError(t, r.Ping(bg))
		}}
		submitAll(t, r, o, echoes("c", 20, carry.NoRetry)...)
		pass(time.Second)
		require.Equal(t, []int{20, 40}, []int{o.count(), inner.count()})
		require.Equal(t, 20*(1+1+20+2), r.server.Executed())
	})
}

func TestBlockedCompletionDoesNotBlockDo(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
		free := make(chan struct{})
		a, b := scripted.Echo("a"), scripted.Echo("b")
		o := &outcomes{then: func(cmd fdengine.Command, _ error) {
			if cmd == fdengine.Command(a) {
				<-free
			}
		}}
		submitAll(t, r, o, a, b)
		pass(time.Minute)
		for _, c := range echoes("c", 20, carry.NoRetry) {
			require.Zero(t, took(func() { require.NoError(t, r.Do(bg, c)) }))
		}
		require.Equal(t, 1, o.count())
		require.Zero(t, r.Stats().Cuts)
		_, err := r.shutdown(time.Second)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, took(func() { require.NoError(t, r.Close()) }))
		select {
		case <-r.Done():
			t.Fatal("done while user code runs")
		default:
		}
		close(free)
		<-r.Done()
		ok(t, o, a, b)
	})
}

func TestCapacityIsFreedBeforeCompletion(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		left := 20
		oc.then = func(fdengine.Command, error) {
			left--
			if left > 0 {
				require.NoError(t, r.TrySubmit(scripted.Echo(fmt.Sprint("n", left)), oc), "its own room is free")
			}
		}
		submitAll(t, r, oc, scripted.Echo("first"))
		pass(time.Second)
		require.Equal(t, 20, oc.count())
	})
}
