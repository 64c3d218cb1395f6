package fdengine_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// A lease error whose methods panic counts as a failed dial. Inspecting the error must not leave
// the engine's lock held.
func TestTypedNilLeaseErrorIsDialFailure(t *testing.T) {
	for name, typedNil := range typedNils() {
		for _, by := range []string{"Lease", "DialFunc"} {
			t.Run(by+" "+name, func(t *testing.T) {
				bubble(t, setup{}, func(t *testing.T, r *rig) {
					broken := true
					fail := func() error {
						if broken {
							broken = false
							return typedNil
						}
						return nil
					}
					if by == "Lease" {
						r.leaser.OnLease = func(int) error { return fail() }
					} else {
						dial := r.leaser.DialFunc
						r.leaser.DialFunc = func(ctx context.Context) (net.Conn, error) {
							if err := fail(); err != nil {
								return nil, err
							}
							return dial(ctx)
						}
					}
					require.NoError(t, r.Do(bg, scripted.Echo("a")))
					require.Equal(t, uint64(1), r.Stats().LeaseErrors)
				})
			})
		}
	}
}

func TestPutOrRemoveCrashDiscardsConn(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		for _, where := range []string{"Put", "Remove"} {
			l := &crashingLeaser{where: where, crash: crash}
			o := setup{Server: script{"d": first(1, scripted.DropAfter())}.options(), Engine: fdengine.Options{Leaser: l, IdleRelease: 30 * time.Second}}
			bubble(t, o, func(t *testing.T, r *rig) {
				l.Leaser = r.leaser
				if where == "Remove" {
					require.NoError(t, r.Do(bg, scripted.ReplayEcho("d")))
				} else {
					require.NoError(t, r.Do(bg, scripted.Echo("a")))
					pass(32 * time.Second)
				}
				require.Equal(t, 1, r.leaser.Counts().Removes)
				require.Equal(t, uint64(1), r.Stats().Panics)
				require.NoError(t, r.Do(bg, scripted.Echo("b")))
				require.Equal(t, 2, r.server.Conns())
				l.where = ""
			})
		}
	})
}

// crashingLeaser is a Leaser that calls crash at the start of Put or at the end of Remove, as
// selected by where.
type crashingLeaser struct {
	*scripted.Leaser
	where string
	crash func()
}

func (u *crashingLeaser) Put(c *pool.Conn) {
	if u.where == "Put" {
		u.crash()
	}
	u.Leaser.Put(c)
}

func (u *crashingLeaser) Remove(c *pool.Conn, why error) {
	u.Leaser.Remove(c, why)
	if u.where == "Remove" {
		u.crash()
	}
}

func TestNilLeaseIsDialFailure(t *testing.T) {
	l := &nilOnceLeaser{}
	bubble(t, setup{Engine: fdengine.Options{Leaser: l}}, func(t *testing.T, r *rig) {
		l.Leaser = r.leaser
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		require.Equal(t, uint64(1), r.Stats().LeaseErrors)
	})
}

// nilOnceLeaser is a Leaser whose first Lease returns neither a connection nor an error.
type nilOnceLeaser struct {
	pool.Leaser
	asked bool
}

func (l *nilOnceLeaser) Lease(ctx context.Context) (*pool.Conn, error) {
	if !l.asked {
		l.asked = true
		return nil, nil
	}
	return l.Leaser.Lease(ctx)
}

func TestLeaseCrashIsDialFailure(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			r.leaser.OnLease = func(n int) error {
				if n < 4 {
					crash()
				}
				return nil
			}
			start := time.Now()
			c := scripted.Echo("a")
			require.NoError(t, r.Do(bg, c))
			require.Equal(t, 1, c.Sends)
			require.Equal(t, uint64(3), r.Stats().LeaseErrors)
			require.Less(t, time.Since(start), time.Second)
		})
	})
}

func TestProtocolFactoryCrashIsLeaseError(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		made := 0
		o := fdengine.Options{Protocol: func() fdengine.Protocol {
			made++
			switch made {
			case 1:
				crash()
			case 2:
				return nil
			}
			return scripted.NewProtocol()
		}}
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			require.Equal(t, uint64(2), r.Stats().LeaseErrors)
			require.Equal(t, 2, r.leaser.Counts().Removes)
		})
	})
}

func TestPingFactoryCrashDoesNotSpin(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		o := fdengine.Options{PingEvery: time.Second, Ping: func() fdengine.Command { crash(); return nil }}
		bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			pass(10 * time.Second)
			require.InDelta(t, 9, float64(r.Stats().Panics), 2)
			require.NoError(t, r.Do(bg, scripted.Echo("b")))
		})
	})
}

func TestPingWithBadFactoryIsNotSent(t *testing.T) {
	misbehaving := map[string]func() fdengine.Command{"none": nil, "panics": func() fdengine.Command { panic("boom") }}
	for name, ping := range misbehaving {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: r.leaser, Ping: ping})
			require.NoError(t, err)
			failsAs(t, e.Ping(bg), carry.NotSent, fdengine.ErrNotSent)
			require.Equal(t, uint64(1), e.Stats().Rejected, name)
			require.Zero(t, r.leaser.Counts().Leases)
			require.NoError(t, e.Close())
			<-e.Done()
		})
	}
}

func TestBlockedLeaserDoesNotStallEngine(t *testing.T) {
	for _, where := range []string{"Lease", "Put", "Remove"} {
		t.Run(where, func(t *testing.T) {
			var armed atomic.Bool
			var free chan struct{}
			l := &tracingLeaser{}
			l.trace = func(at string) {
				if armed.Load() && at == where {
					<-free
				}
			}
			s := script{"d": always(scripted.DropAfter())}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Leaser: l, IdleRelease: 30 * time.Second}}, func(t *testing.T, r *rig) {
				l.Leaser, free = r.leaser, make(chan struct{})
				require.NoError(t, r.Ping(bg))
				synctest.Wait()
				armed.Store(true)
				o, d := &outcomes{}, scripted.ReplayEcho("d")
				if where == "Put" {
					pass(31 * time.Second)
				} else {
					submitAll(t, r, o, d)
					synctest.Wait()
				}
				late, q := scripted.Echo("late"), scripted.Echo("q")
				late.Traits.Timeout = time.Second
				submitAll(t, r, o, late, q)
				pass(1100 * time.Millisecond)
				failed(t, o, late, carry.NotSent, fdengine.ErrTimeout)
				require.NoError(t, r.Close())
				pass(110 * time.Millisecond)
				failed(t, o, q, carry.NotSent, fdengine.ErrClosed)
				if where != "Put" {
					failed(t, o, d, carry.MaybeExecuted, fdengine.ErrClosed)
				}
				close(free)
			})
		})
	}
}
