package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

func validOptions() fdengine.Options {
	return fdengine.Options{Protocol: scripted.NewProtocol, Leaser: scripted.NewLeaser(nil)}
}

func TestValidateReportsAllInvalidOptions(t *testing.T) {
	require.NoError(t, validOptions().Validate())
	bad := fdengine.Options{
		Window: -1, WindowBytes: -2, Queue: -3, QueueBytes: -4, MaxRequest: -5, MaxReply: -8,
		Budget:      1<<30 + 1,
		ReadTimeout: time.Microsecond, WriteTimeout: 2 * time.Microsecond, PingEvery: time.Millisecond,
		IdleRelease: time.Second, MaxHold: time.Millisecond, BackoffMin: -6, BackoffMax: -7,
	}
	err := bad.Validate()
	require.Error(t, err)
	for field, value := range map[string]string{
		"Protocol": "required", "Leaser": "required", "Window": "-1", "WindowBytes": "-2", "Queue": "-3", "QueueBytes": "-4",
		"MaxRequest": "-5", "MaxReply": "-8", "Budget": "1073741825",
		"ReadTimeout": "1µs", "WriteTimeout": "2µs", "PingEvery": "1ms", "IdleRelease": "1s", "MaxHold": "1ms",
		"BackoffMin": "-6ns", "BackoffMax": "-7ns",
	} {
		found := false
		for line := range strings.SplitSeq(err.Error(), "\n") {
			found = found || strings.Contains(line, field+" is "+value) || strings.Contains(line, field+" is required")
		}
		require.True(t, found, "%s is not named with %s in\n%v", field, value, err)
	}
	_, fromNew := fdengine.New(bad)
	require.EqualError(t, fromNew, err.Error())
	crossed := validOptions()
	crossed.BackoffMin, crossed.BackoffMax = time.Second, time.Millisecond
	require.ErrorContains(t, crossed.Validate(), "BackoffMax is 1ms, must be at least BackoffMin, 1s")
	none := validOptions()
	none.Budget = -1
	none.MaxOutage = -1
	none.ReadTimeout = -1
	none.WriteTimeout = -1
	none.PingEvery = -1
	none.IdleRelease = -1
	none.MaxHold = -1
	require.NoError(t, none.Validate(), "negative means none")
}

func TestGateRejectsBeforeQueueing(t *testing.T) {
	no := errors.New("not you")
	o := fdengine.Options{Gate: func(ctx context.Context, cmd fdengine.Command) error {
		switch cmd.(*scripted.Cmd).Token {
		case "veto":
			return no
		case "boom":
			panic("boom")
		}
		return nil
	}}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		veto, oc := scripted.Echo("veto"), &outcomes{}
		failsAs(t, r.Do(bg, veto), carry.NotSent, no, fdengine.ErrNotSent)
		failsAs(t, r.Submit(bg, veto, oc), carry.NotSent, no)
		failsAs(t, r.TrySubmit(veto, oc), carry.NotSent, no)
		failsAs(t, r.Stream().Do(bg, veto), carry.NotSent, no)
		failsAs(t, r.Do(bg, scripted.Echo("boom")), carry.NotSent)
		errs := make([]error, 2)
		require.ErrorIs(t, r.DoBatch(bg, []fdengine.Command{veto, scripted.Echo("fine")}, errs), no)
		require.NoError(t, errs[1])
		require.Zero(t, veto.Encodes)
		require.Zero(t, oc.count())
		require.Equal(t, uint64(1), r.Stats().Accepted)
		require.Equal(t, uint64(6), r.Stats().Rejected)
	})
}

func TestLoggerGetsOnlyOutagesAndPanics(t *testing.T) {
	var buf bytes.Buffer
	s := script{"d": first(1, scripted.DropAfter())}
	o := fdengine.Options{Logger: pool.NewLogger(slog.New(slog.NewTextHandler(&buf, nil)))}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		for _, c := range echoes("c", 50, carry.NoRetry) {
			require.NoError(t, r.Do(bg, c))
		}
		pass(time.Second)
		require.Empty(t, buf.String())
		require.NoError(t, r.Do(bg, scripted.ReplayEcho("d")))
		down := time.Now()
		r.leaser.OnLease = func(int) error {
			if time.Since(down) < 80*time.Second {
				return errDown
			}
			return nil
		}
		r.server.CloseConns()
		synctest.Wait()
		for r.Do(bg, scripted.Echo("e")) != nil {
			pass(time.Second)
		}
		oc := &outcomes{then: func(fdengine.Command, error) { panic("boom") }}
		submitAll(t, r, oc, scripted.Echo("x"))
		pass(time.Second)
		for i, what := range []string{"no answer from the server", "no answer from the server", "the server answers again", "boom"} {
			require.Contains(t, strings.Split(buf.String(), "\n")[i], what)
		}
		require.Equal(t, 4, strings.Count(buf.String(), "\n"))
	})
}

func TestInvalidSpecIsRejected(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		for _, s := range []fdengine.Spec{
			{Frames: -2}, {Frames: 65536}, {Skip: -1}, {Skip: 1}, {Frames: 3, Skip: 3}, {Class: 2},
		} {
			c := scripted.Echo("c")
			c.Traits = s
			failsAs(t, r.Do(bg, c), carry.NotSent, fdengine.ErrNotSent)
		}
		failsAs(t, r.Do(bg, nil), carry.NotSent)
		failsAs(t, r.Do(bg, emptyCmd{}), carry.NotSent)
		failsAs(t, r.Submit(bg, scripted.Echo("c"), nil), carry.NotSent)
		pass(time.Second)
		require.Zero(t, r.server.Conns())
		huge := scripted.ReplayEcho("h")
		huge.Traits.Budget = 1 << 30
		require.NoError(t, r.Do(bg, huge))
	})
}

// emptyCmd is a command whose encoded request is empty.
type emptyCmd struct{}

func (emptyCmd) AppendRequest(dst []byte) ([]byte, error) { return dst, nil }

func (emptyCmd) DecodeReply(fdengine.Reply) error { return nil }

// Every integer option needs an upper bound. The engine adds the window and queue limits, and a sum
// that overflowed would reject every command.
func TestIntOptionsHaveUpperBounds(t *testing.T) {
	fields := reflect.TypeFor[fdengine.Options]()
	for i := range fields.NumField() {
		if f := fields.Field(i); f.Type.Kind() == reflect.Int && math.MaxInt > math.MaxInt32 {
			o := validOptions()
			reflect.ValueOf(&o).Elem().Field(i).SetInt(math.MaxInt)
			require.ErrorContains(t, o.Validate(), f.Name+" is 9223372036854775807, must be at most")
		}
	}
	o := fdengine.Options{Window: 1 << 30, Queue: 1 << 30, WindowBytes: min(1<<40, math.MaxInt), QueueBytes: min(1<<40, math.MaxInt)}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.TrySubmit(scripted.Echo("a"), &outcomes{}), "there is room at the bound")
	})
}
