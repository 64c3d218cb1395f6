package login

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/pool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errDown = errors.New("down")

// rig is a source and the servers that use it. Its times count from the start of the test.
type rig struct {
	start   time.Time
	keepers []*Keeper
	accepts func(password string) bool
	// unconnected servers are dialed only by the method at.
	unconnected atomic.Bool

	sync.Mutex
	counts
}

type counts struct {
	fetches, checks int
	renewals        []time.Duration
}

func (r *rig) seen() counts {
	r.Lock()
	defer r.Unlock()
	return r.counts
}

func (r *rig) now() time.Duration { return time.Since(r.start) }

func (r *rig) Connected() bool { return !r.unconnected.Load() }

func (r *rig) Check(_ context.Context, t *Token) error {
	r.Lock()
	defer r.Unlock()
	r.checks++
	if _, password := t.Reveal(); r.accepts != nil && !r.accepts(password) {
		return Refused(errors.New("WRONGPASS"))
	}
	return nil
}

func (r *rig) Renew(time.Duration) {
	r.Lock()
	defer r.Unlock()
	r.renewals = append(r.renewals, r.now())
}

// run starts Keepers that share one source. fetch gets the number of the call, from 1, and returns
// the password and when to renew it.
func (r *rig) run(t *testing.T, keepers int, fetch func(call int) (string, time.Time, error)) {
	source := NewSource(func(context.Context) (string, string, time.Time, error) {
		r.Lock()
		r.fetches++
		call := r.fetches
		r.Unlock()
		password, renewAt, err := fetch(call)
		return "", password, renewAt, err
	}, 5*time.Second, nil)
	for range keepers {
		k := NewKeeper(source, r)
		r.keepers = append(r.keepers, k)
		go k.Run(t.Context())
		if !r.unconnected.Load() {
			r.dial(t, k)
		}
	}
}

// dial logs in as a connection would, and returns the password, or "" if it fails.
func (r *rig) dial(t *testing.T, k *Keeper) string {
	d := &pool.Dial{Conn: pool.NewConn(nil, nil, time.Now())}
	var err error
	if d.Username, d.Password, err = k.Credentials(t.Context()); err != nil {
		return ""
	}
	if r.accepts != nil && !r.accepts(d.Password) {
		k.Dialed(d, Refused(errors.New("WRONGPASS")))
		return ""
	}
	k.Dialed(d, nil)
	return d.Password
}

// at waits until the given time, and returns the password of a new connection.
func (r *rig) at(t *testing.T, d time.Duration) string {
	time.Sleep(d - r.now())
	synctest.Wait()
	return r.dial(t, r.keepers[0])
}

// oldThenNew is a fetch whose first password is due after a second, and whose second never is.
func oldThenNew(call int) (string, time.Time, error) {
	if call == 1 {
		return "old", time.Now().Add(time.Second), nil
	}
	return "new", time.Time{}, nil
}

func bubble(t *testing.T, f func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) { f(t, &rig{start: time.Now()}) })
}

func TestServersShareOneFetch(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.run(t, 10, func(call int) (string, time.Time, error) { return fmt.Sprint(call), time.Now().Add(time.Hour), nil })
		require.Equal(t, "1", r.at(t, time.Hour-1))
		require.Equal(t, "2", r.at(t, time.Hour+maxSpread))
		require.Equal(t, 2, r.seen().fetches)
		require.Len(t, r.seen().renewals, 10)
	})
}

func TestClientsWithOneTokenRenewAtDifferentTimes(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		for range 20 {
			r.run(t, 1, func(int) (string, time.Time, error) {
				return fmt.Sprint(r.now() >= time.Hour), time.Now().Add(time.Hour), nil
			})
		}
		r.at(t, time.Hour+maxSpread)
		require.Len(t, r.seen().renewals, 20)
		require.Greater(t, r.seen().renewals[19]-r.seen().renewals[0], maxSpread/4)
	})
}

// Until the source has a new token, there is no dial, and the calls of the source slow down.
func TestUnhelpfulSourceIsRetriedWithBackoff(t *testing.T) {
	for name, unhelpful := range map[string]func() (string, time.Time, error){
		"caches": func() (string, time.Time, error) { return "old", time.Now().Add(-time.Minute), nil },
		"fails":  func() (string, time.Time, error) { return "", time.Time{}, errDown },
		"empty":  func() (string, time.Time, error) { return "", time.Time{}, nil },
		"panics": func() (string, time.Time, error) { panic("boom") },
		"hangs":  func() (string, time.Time, error) { time.Sleep(time.Hour); return "late", time.Time{}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				r.run(t, 3, func(call int) (string, time.Time, error) {
					switch {
					case call == 1:
						return "old", time.Now().Add(time.Second), nil
					case r.now() < time.Minute:
						return unhelpful()
					}
					return "new", time.Time{}, nil
				})
				require.Equal(t, "old", r.at(t, time.Minute-1))
				require.Zero(t, r.seen().checks)
				require.Less(t, r.seen().fetches, 35)
				require.Equal(t, "new", r.at(t, time.Minute+3*maxPause))
				require.Equal(t, "new", r.at(t, 2*time.Hour))
				require.Len(t, r.seen().renewals, 3)
			})
		})
	}
}

func TestOverdueNewTokensCauseNoLoopOfDials(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.run(t, 1, func(call int) (string, time.Time, error) { return fmt.Sprint(call), time.Unix(1, 0), nil })
		r.at(t, 10*minLife)
		require.Len(t, r.seen().renewals, 10)
	})
}

func TestConnectionsAreKeptUntilTheServerAcceptsTheToken(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.accepts = func(password string) bool { return password == "old" || r.now() > time.Minute }
		r.run(t, 1, oldThenNew)
		require.Equal(t, "old", r.at(t, time.Minute))
		require.Empty(t, r.seen().renewals)
		require.Less(t, r.seen().checks, 35)
		require.Equal(t, "new", r.at(t, time.Minute+maxPause))
		require.Len(t, r.seen().renewals, 1)
	})
}

func TestFirstDialFallsBackToTheOldToken(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.unconnected.Store(true)
		r.accepts = func(password string) bool { return password == "old" || r.now() > 2*time.Minute }
		r.run(t, 1, oldThenNew)
		require.Empty(t, r.at(t, time.Minute))
		r.unconnected.Store(false)
		require.Equal(t, "old", r.at(t, time.Minute))
		require.Equal(t, "old", r.at(t, 2*time.Minute))
		require.Equal(t, "new", r.at(t, 2*time.Minute+maxPause))
		require.Len(t, r.seen().renewals, 1)
	})
}

func TestRefusedTokenIsFetchedAgain(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.accepts = func(password string) bool { return password != "1" || r.now() < time.Hour }
		r.run(t, 1, func(call int) (string, time.Time, error) { return fmt.Sprint(call), time.Time{}, nil })
		require.Equal(t, "1", r.at(t, time.Hour-1))
		require.Empty(t, r.at(t, time.Hour))
		require.Equal(t, "2", r.at(t, time.Hour))
		require.Equal(t, "2", r.at(t, 2*time.Hour))
		require.Len(t, r.seen().renewals, 1)
	})
}

func TestErrorOfTheSourceHidesThePassword(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.run(t, 1, func(int) (string, time.Time, error) {
			return "hunter2hunter2", time.Time{}, fmt.Errorf("cannot store hunter2hunter2: %w", errDown)
		})
		_, _, err := r.keepers[0].Credentials(t.Context())
		require.ErrorIs(t, err, errDown)
		require.EqualError(t, err, "cannot store ***: down")
	})
}

func TestErrorOfTheSourceHidesThePreviousPassword(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.run(t, 1, func(call int) (string, time.Time, error) {
			if call == 1 {
				return "hunter2hunter2", time.Now().Add(time.Second), nil
			}
			return "", time.Time{}, errors.New("cannot refresh hunter2hunter2")
		})
		r.at(t, time.Minute)
		require.EqualError(t, r.keepers[0].source.last.Load().err, "cannot refresh ***")
	})
}

// A dial that gives up during a fetch must not leave an error for the next dial.
func TestCanceledFetchIsNoFailureOfTheSource(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		k := NewKeeper(NewSource(func(context.Context) (string, string, time.Time, error) {
			time.Sleep(time.Second)
			return "", "slow", time.Time{}, nil
		}, 5*time.Second, nil), nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		_, _, err := k.Credentials(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, "slow", r.dial(t, k))
	})
}

// After the server has refused both tokens, the dials still try each of them.
func TestDialsStartOverAfterAllTokensWereRefused(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.unconnected.Store(true)
		r.accepts = func(password string) bool { return password == "old" && r.now() > 2*time.Minute }
		r.run(t, 1, oldThenNew)
		for range 4 {
			require.Empty(t, r.at(t, time.Minute))
		}
		require.Contains(t, []string{r.at(t, 3*time.Minute), r.at(t, 3*time.Minute), r.at(t, 3*time.Minute)}, "old")
	})
}

func TestFrequentFetchesDoNotSpeedUpChecks(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.accepts = func(password string) bool { return password == "old" }
		r.run(t, 1, func(call int) (string, time.Time, error) {
			password, _, _ := oldThenNew(call)
			return password, time.Now().Add(minPause), nil
		})
		require.Equal(t, "old", r.at(t, time.Minute))
		require.Greater(t, r.seen().fetches, 500)
		require.Less(t, r.seen().checks, 35)
	})
}

func TestUnconnectedServerIsNotDialedForACheck(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.run(t, 1, oldThenNew)
		r.unconnected.Store(true)
		require.Equal(t, "new", r.at(t, time.Minute))
		require.Zero(t, r.seen().checks)
	})
}

// Of two concurrent dials, the one with the older token ends last. Its connection must be renewed.
func TestLateDialWithTheOldTokenIsRenewed(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.unconnected.Store(true)
		r.run(t, 1, oldThenNew)
		k, late := r.keepers[0], &pool.Dial{Conn: pool.NewConn(nil, nil, time.Now())}
		var err error
		late.Username, late.Password, err = k.Credentials(t.Context())
		require.NoError(t, err)
		require.Equal(t, "new", r.at(t, time.Minute))
		r.unconnected.Store(false)
		k.Dialed(late, nil)
		synctest.Wait()
		require.Len(t, r.seen().renewals, 1)
	})
}

func TestAfterChangeReportsEarlierAndLaterChanges(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.run(t, 1, oldThenNew)
		var before, missed, current atomic.Int32
		k := r.keepers[0]
		k.AfterChange(r.start, func() { before.Add(1) })
		r.at(t, time.Minute)
		k.AfterChange(r.start, func() { missed.Add(1) })
		stop := k.AfterChange(time.Now(), func() { current.Add(1) })
		defer stop()
		r.at(t, 2*time.Minute)
		require.Equal(t, []int32{1, 1, 0}, []int32{before.Load(), missed.Load(), current.Load()})
	})
}

// minted is a fetch that returns another password at each call, as a signature with a time does.
// The first is due after a second, and the others after an hour.
func minted(call int) (string, time.Time, error) {
	if call == 1 {
		return "1", time.Now().Add(time.Second), nil
	}
	return fmt.Sprint(call), time.Now().Add(time.Hour), nil
}

// neighbor returns a connected server that shares the source of r, and accepts every password.
func (r *rig) neighbor(t *testing.T) *rig {
	other := &rig{start: r.start}
	k := NewKeeper(r.keepers[0].source, other)
	other.keepers = []*Keeper{k}
	go k.Run(t.Context())
	other.dial(t, k)
	return other
}

func TestBackoffCountsFromTheFirstRefusedToken(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.accepts = func(password string) bool { return password == "1" || r.now() > time.Minute }
		r.run(t, 1, minted)
		conn := pool.NewConn(nil, nil, time.Now())
		require.Equal(t, "1", r.at(t, time.Minute))
		require.Less(t, r.seen().checks, 35)
		require.Less(t, r.seen().fetches, 35)
		require.Equal(t, maxPause, time.Until(r.keepers[0].BlockUntil(conn)), "blocking commands back off too")
		require.NotEqual(t, "1", r.at(t, time.Minute+maxPause))
		require.Len(t, r.seen().renewals, 1)
	})
}

// A server keeps its token until that is due, however many tokens another server refuses.
func TestRefusalsOfOneServerRenewNoOther(t *testing.T) {
	for _, refusedIn := range []string{"checks", "dials"} {
		bubble(t, func(t *testing.T, r *rig) {
			r.unconnected.Store(refusedIn == "dials")
			r.accepts = func(password string) bool { return password == "1" && refusedIn == "checks" }
			r.run(t, 1, minted)
			healthy := r.neighbor(t)
			for now := 2 * time.Second; now < time.Minute; now += time.Second {
				r.at(t, now)
			}
			require.Greater(t, r.seen().fetches, 10)
			require.Equal(t, "2", healthy.at(t, time.Minute))
			require.Equal(t, 1, healthy.seen().checks)
			blockUntil := healthy.keepers[0].BlockUntil(pool.NewConn(nil, nil, time.Now()))
			require.WithinDuration(t, r.start.Add(time.Hour), blockUntil, 2*maxSpread)
			require.Equal(t, "2", healthy.at(t, time.Hour))
			require.NotEqual(t, "2", healthy.at(t, time.Hour+2*maxSpread))
			require.Len(t, healthy.seen().renewals, 2)
		})
	}
}

// A token that one server has stopped accepting is replaced on all, before the others stop too.
func TestRevokedTokenIsReplacedOnEveryServer(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.accepts = func(password string) bool { return password != "1" || r.now() < time.Hour }
		r.run(t, 1, func(call int) (string, time.Time, error) { return fmt.Sprint(call), time.Time{}, nil })
		other := r.neighbor(t)
		require.Empty(t, r.at(t, time.Hour))
		require.Equal(t, "2", r.at(t, time.Hour))
		require.Equal(t, "2", other.at(t, time.Hour))
	})
}

// Each dial finds a token that was not refused yet, but the one that worked must get its turn.
func TestDialsFallBackAlthoughEachFetchIsNew(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.accepts = func(password string) bool { return password == "1" }
		r.run(t, 1, minted)
		r.unconnected.Store(true)
		require.Contains(t, []string{r.at(t, time.Minute), r.at(t, 2*time.Minute), r.at(t, 3*time.Minute)}, "1")
	})
}

// A dial waits for a fetch that is due only if no Keeper has kept the token up to date.
func TestDialFetchesATokenThatExpiredUnattended(t *testing.T) {
	for attended, want := range map[bool]string{false: "new", true: "old"} {
		bubble(t, func(t *testing.T, r *rig) {
			var calls atomic.Int32
			source := NewSource(func(context.Context) (string, string, time.Time, error) {
				password, renewAt, err := oldThenNew(int(calls.Add(1)))
				if password == "new" {
					time.Sleep(2 * time.Second)
				}
				return "", password, renewAt, err
			}, 5*time.Second, nil)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			go NewKeeper(source, r).Run(ctx)
			synctest.Wait()
			if !attended {
				stop()
			}
			time.Sleep(2 * time.Second)
			k := NewKeeper(source, r)
			go k.Run(t.Context())
			synctest.Wait()
			require.Equal(t, want, r.dial(t, k))
			time.Sleep(time.Minute) // lets the fetch return
		})
	}
}
