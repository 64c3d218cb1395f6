package fdengine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

var errNotAtomic = errors.New("one by one")

// notAtomicLeaser is a Leaser that marks its connections as unable to run transactions atomically.
type notAtomicLeaser struct{ *scripted.Leaser }

func (l *notAtomicLeaser) Lease(ctx context.Context) (*pool.Conn, error) {
	c, err := l.Leaser.Lease(ctx)
	if err == nil {
		c.NotAtomic = errNotAtomic
	}
	return c, err
}

func TestAtomicNotSentOnNonAtomicConn(t *testing.T) {
	l := &notAtomicLeaser{}
	s := script{"moved": always(scripted.Refuse("MOVED 7 b:1"))}
	twoEngines(t, setup{Server: s.options()}, setup{Engine: fdengine.Options{Leaser: l}}, func(t *testing.T, p *pair) {
		l.Leaser = p.b.leaser
		atomic := func(token string) fdengine.Command {
			return &scripted.Cmd{Token: token, Traits: fdengine.Spec{Atomic: true}}
		}
		refused := func(err error) {
			t.Helper()
			require.ErrorIs(t, err, errNotAtomic)
			require.Equal(t, carry.NotSent, fdengine.FateOf(err))
		}
		refused(p.b.Do(bg, atomic("before there is a connection")))
		refused(p.b.Do(bg, atomic("then")))
		refused(p.a.Do(bg, atomic("moved")))
		require.NoError(t, p.a.Do(bg, atomic("elsewhere")))
		require.NoError(t, p.b.Do(bg, scripted.Echo("after")))
		require.Equal(t, 1, p.b.server.Executed())
		require.NoError(t, p.b.Flush(bg))
	})
}

func TestAtomicCommandWaitsOutAnOutage(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		submitAll(t, r, &outcomes{}, scripted.Echo("begins the outage"))
		pass(time.Second)
		time.AfterFunc(time.Second, r.listen)
		require.NoError(t, r.Do(bg, &scripted.Cmd{Token: "c", Traits: fdengine.Spec{Atomic: true}}))
	})
}
