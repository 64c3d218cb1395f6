package fdengine_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

var bg = context.Background()

// pass advances the fake clock of the synctest bubble by d, then waits until all other goroutines
// are blocked.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// within runs f on a goroutine and fails unless it returns within the fake time d.
func within(t *testing.T, d time.Duration, f func()) {
	t.Helper()
	start := time.Now()
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	select {
	case <-done:
	case <-time.After(d):
		buf := make([]byte, 1<<16)
		t.Fatalf("still running after %v\n%s", time.Since(start), buf[:runtime.Stack(buf, true)])
	}
}

// script maps a request's token to a function that chooses the server's action. The function is
// called for each attempt, counting from 1. Requests with other tokens are answered normally.
type script map[string]func(attempt int) scripted.Action

func (s script) options() scripted.Options {
	return scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if f := s[req.Token()]; f != nil {
			return f(req.Attempt)
		}
		return scripted.Action{}
	}}
}

// always returns a script entry that takes action a on every attempt.
func always(a scripted.Action) func(int) scripted.Action { return first(1<<30, a) }

// first returns a script entry that takes action a on the first n attempts and then answers
// normally.
func first(n int, a scripted.Action) func(int) scripted.Action {
	return func(attempt int) scripted.Action {
		if attempt <= n {
			return a
		}
		return scripted.Action{}
	}
}

// echoes returns n ECHO commands with the tokens prefix0, prefix1 and so on.
func echoes(prefix string, n int, class carry.Class) []*scripted.Cmd {
	cs := make([]*scripted.Cmd, n)
	for i := range cs {
		cs[i] = scripted.Echo(prefix + itoa(i))
		cs[i].Traits.Class = class
	}
	return cs
}

func tokens(cs []*scripted.Cmd) []string {
	out := make([]string, len(cs))
	for i, c := range cs {
		out[i] = c.Token
	}
	return out
}

func itoa(i int) string {
	if i >= 10 {
		return itoa(i/10) + itoa(i%10)
	}
	return string(rune('0' + i))
}

// submitAll submits cs in order to s with the completion o.
func submitAll(t *testing.T, s fdengine.Submitter, o fdengine.Completion, cs ...*scripted.Cmd) {
	t.Helper()
	for _, c := range cs {
		require.NoError(t, s.Submit(bg, c, o))
	}
}

// settledOf returns the outcome of cmd. It fails the test if cmd has not completed, or if any
// command has completed twice.
func settledOf(t *testing.T, o *outcomes, cmd fdengine.Command) error {
	t.Helper()
	err, completed := o.of(cmd)
	require.True(t, completed, "%v has no outcome", cmd)
	o.mu.Lock()
	defer o.mu.Unlock()
	require.Zero(t, o.mu.twice, "an outcome was told twice: %v", o.mu.errs)
	return err
}

// ok requires that each command in cs succeeded and decoded exactly one reply: its own token.
func ok(t *testing.T, o *outcomes, cs ...*scripted.Cmd) {
	t.Helper()
	for _, c := range cs {
		require.NoError(t, settledOf(t, o, c), c.Token)
		require.Equal(t, c.Token, c.Reply)
		require.Equal(t, 1, c.Decodes)
	}
}

// failed requires that cmd completed with an error that has the given fate and matches every error
// in classes.
func failed(t *testing.T, o *outcomes, cmd fdengine.Command, fate carry.Fate, classes ...error) {
	t.Helper()
	failsAs(t, settledOf(t, o, cmd), fate, classes...)
}

// failsAs requires that err has the given fate and matches every error in classes.
func failsAs(t *testing.T, err error, fate carry.Fate, classes ...error) {
	t.Helper()
	require.Error(t, err)
	require.Equal(t, fate, fdengine.FateOf(err), "%v", err)
	for _, c := range classes {
		require.ErrorIs(t, err, c)
	}
}

// events is an Observer that records all events and samples.
type events struct {
	mu struct {
		sync.Mutex
		all     []fdengine.Event
		samples []fdengine.Sample
	}
	then func(fdengine.Event) // if set, called after each event is recorded
}

func (o *events) Observe(ev fdengine.Event) {
	o.mu.Lock()
	o.mu.samples = append(o.mu.samples, ev.Samples...)
	kept := ev
	kept.Samples = nil
	o.mu.all = append(o.mu.all, kept)
	o.mu.Unlock()
	if o.then != nil {
		o.then(ev)
	}
}

func (o *events) samples() []fdengine.Sample {
	o.mu.Lock()
	defer o.mu.Unlock()
	return append([]fdengine.Sample(nil), o.mu.samples...)
}

func (o *events) of(kind fdengine.EventKind) (out []fdengine.Event) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, ev := range o.mu.all {
		if ev.Kind == kind {
			out = append(out, ev)
		}
	}
	return out
}

// together connects the engine and calls f with the server paused, so that the commands that f
// submits are in flight together before the server executes the first one.
func (r *rig) together(f func()) {
	r.t.Helper()
	require.NoError(r.t, r.Ping(bg))
	synctest.Wait()
	r.server.FreezeExec(true)
	f()
	synctest.Wait()
	r.server.FreezeExec(false)
}
