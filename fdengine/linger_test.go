package fdengine_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// submitSingly submits n commands, and lets the writer run after each.
func submitSingly(t *testing.T, s fdengine.Submitter, n int) {
	for i := range n {
		submitAll(t, s, &outcomes{}, scripted.Echo(itoa(i)))
		synctest.Wait()
	}
}

var slowFirst = setup{Server: script{"slow": always(scripted.Delay(10 * time.Microsecond))}.options()}

// beginBurst submits two commands, and freezes the server's replies after the first.
func beginBurst(t *testing.T, r *rig) {
	require.NoError(t, r.Ping(bg))
	synctest.Wait()
	for range 2 {
		submitAll(t, r, &outcomes{}, scripted.Echo("slow"))
		synctest.Wait()
	}
	pass(15 * time.Microsecond)
	r.server.FreezeReplies(true)
	pass(15 * time.Microsecond)
}

func TestBurstWithinARoundTripDoesNotLinger(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		r.together(func() {
			submitSingly(t, r, 300)
			require.Zero(t, r.Stats().QueueCommands)
		})
	})
}

type awaitedOutcomes struct{ outcomes }

func (*awaitedOutcomes) CallerAwaits() {}

func TestBusySubmitterLingersUntil(t *testing.T) {
	last := func() *scripted.Cmd { return scripted.Echo("last") }
	for name, end := range map[string]func(*rig, *fdengine.Stream) error{
		"replies":      func(r *rig, _ *fdengine.Stream) error { r.server.FreezeReplies(false); return nil },
		"Do":           func(r *rig, _ *fdengine.Stream) error { return r.Do(bg, last()) },
		"DoBatch":      func(r *rig, _ *fdengine.Stream) error { return r.DoBatch(bg, []fdengine.Command{last(), last()}, nil) },
		"TrySubmit":    func(r *rig, _ *fdengine.Stream) error { return r.TrySubmit(last(), &outcomes{}) },
		"awaited":      func(r *rig, _ *fdengine.Stream) error { return r.Submit(bg, last(), &awaitedOutcomes{}) },
		"Flush":        func(r *rig, _ *fdengine.Stream) error { return r.Flush(bg) },
		"Stream.Flush": func(_ *rig, s *fdengine.Stream) error { return s.Flush(bg) },
		"Shutdown":     func(r *rig, _ *fdengine.Stream) error { _, err := r.Shutdown(bg); return err },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, slowFirst, func(t *testing.T, r *rig) {
				beginBurst(t, r)
				stream, ended := r.Stream(), make(chan error)
				submitSingly(t, stream, 126)
				require.Zero(t, r.Stats().QueueCommands, "a short burst")
				submitSingly(t, stream, 30)
				require.Equal(t, 30, r.Stats().QueueCommands)
				go func() { ended <- end(r, stream) }()
				require.Zero(t, r.Stats().QueueCommands)
				r.server.FreezeReplies(false)
				require.NoError(t, <-ended)
			})
		})
	}
}

func TestFullBatchDoesNotLinger(t *testing.T) {
	bubble(t, slowFirst, func(t *testing.T, r *rig) {
		beginBurst(t, r)
		most := 0
		for range 7000 {
			submitSingly(t, r, 1)
			most = max(most, r.Stats().QueueCommands)
		}
		require.Equal(t, 1023, most)
		r.server.FreezeReplies(false)
	})
}

func TestLingerIsBounded(t *testing.T) {
	bubble(t, slowFirst, func(t *testing.T, r *rig) {
		beginBurst(t, r)
		submitSingly(t, r, 126+32+3)
		require.Equal(t, 3, r.Stats().QueueCommands, "a batch is written at a quarter of the commands in flight")
		pass(time.Millisecond)
		require.Zero(t, r.Stats().QueueCommands)
		submitSingly(t, r, 100)
		require.Zero(t, r.Stats().QueueCommands, "a delay that gained little is not repeated at once")
		r.server.FreezeReplies(false)
	})
}

func TestLastBatchOfSubmitAllDoesNotLinger(t *testing.T) {
	bubble(t, slowFirst, func(t *testing.T, r *rig) {
		beginBurst(t, r)
		submitSingly(t, r, 130)
		require.Equal(t, 4, r.Stats().QueueCommands)
		ended := make(chan error, 1)
		go func() {
			for _, err := range fdengine.SubmitAll(bg, r, slices.Values([]*scripted.Cmd{scripted.Echo("last")})) {
				ended <- err
			}
		}()
		require.Zero(t, r.Stats().QueueCommands)
		r.server.FreezeReplies(false)
		require.NoError(t, <-ended)
	})
}
