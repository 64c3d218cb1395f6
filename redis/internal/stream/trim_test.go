package stream

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTrimmedEntriesOfARenewalAreDelivered(t *testing.T) {
	for _, lost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := (&model{length: 20}).join(t, "a", 20)
			w.warmUp()
			w.trimmed, w.loseClaim = 8, lost
			if lost {
				_, err := w.c.Next(t.Context())
				require.Error(t, err)
			}
			for n := 5; n <= 20; n++ {
				r := w.reserve()
				require.Equal(t, fmt.Sprint(n, "-0"), r.ID)
				held, err := r.Touch(t.Context())
				require.NoError(t, err)
				require.True(t, held)
			}
		})
	}
}

func TestTrimIsRememberedAfterACanceledTouch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		r := w.reserve()
		ctx, cancel := context.WithCancel(t.Context())
		w.trimmed = 1
		w.loseClaim = true
		w.afterClaim = cancel
		_, err := r.Touch(ctx)
		require.Error(t, err)
		held, err := r.Touch(t.Context())
		require.NoError(t, err)
		require.True(t, held)
	})
}

func TestEntryCompletedElsewhereIsNotTreatedAsTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{length: 2}
		a := m.join(t, "a", 2)
		r := a.reserve()
		time.Sleep(2 * ttr)
		m.join(t, "b", 1).run(2, 0)
		m.length++
		held, err := r.Touch(t.Context())
		require.NoError(t, err)
		require.False(t, held)
		require.Equal(t, "3-0", a.reserve().ID)
	})
}

// A claim of a trimmed entry fails in the same way as a claim that another consumer has won.
func TestTrimmedBacklogIsNotListedAgainForEachEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := heldBy("dead", pageSize, 2*ttr)
		m.trimmed = pageSize
		w := m.join(t, "a", 1)
		for steps := 0; len(m.pending) > 0; steps++ {
			require.Less(t, steps, 3*pageSize)
			_, err := w.c.Next(t.Context())
			require.NoError(t, err)
		}
		require.Less(t, w.visited, 12*pageSize)
	})
}

// rival returns a function in which another consumer waits for n entries and completes them. It
// then adds a new entry.
func (m *model) rival(t *testing.T, n int) func() {
	return func() {
		m.join(t, "rival", 1).run(n, 0)
		m.length++
	}
}

func TestEntryCompletedBeforeAClaimIsNotTrimmed(t *testing.T) {
	for name, check := range map[string]func(worker, *Reservation){
		"Next":  func(w worker, _ *Reservation) { require.Equal(w.t, "3-0", w.reserve().ID) },
		"Close": func(w worker, _ *Reservation) { require.NoError(w.t, w.c.Close(w.t.Context())) },
		"Touch": func(w worker, r *Reservation) {
			held, err := r.Touch(w.t.Context())
			require.NoError(w.t, err)
			require.False(w.t, held)
		},
		"Release": func(w worker, r *Reservation) {
			held, err := r.Release(w.t.Context())
			require.NoError(w.t, err)
			require.False(w.t, held)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := (&model{length: 2}).join(t, "a", 2)
				r := w.reserve()
				time.Sleep(ttr) // the entries expire between XPENDING and XCLAIM
				w.beforeClaim = w.rival(t, 2)
				check(w, r)
			})
		})
	}
}

func TestEntryCompletedAfterALostReleaseIsNotTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 2}).join(t, "a", 2)
		w.run(1, 0)
		w.loseClaim, w.afterClaim = true, w.rival(t, 1)
		err := w.c.Close(t.Context())
		require.Error(t, err)
		require.NotContains(t, err.Error(), "trimmed")
	})
}

func TestEntryCompletedByItsEarlierHolderIsNotRedelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := heldBy("slow", 1, 2*ttr).join(t, "a", 1)
		w.afterClaim = func() {
			time.Sleep(ttr / 2) // a late reply causes a second claim
			w.beforeClaim = func() { w.pending, w.length = nil, 2 }
		}
		require.Equal(t, "2-0", w.reserve().ID)
	})
}

func TestEntryCompletedDuringALateReplyIsNotDelivered(t *testing.T) {
	for name, delay := range map[string]func(worker){
		"read": func(w worker) {
			w.afterRead = func() {
				time.Sleep(w.c.expiry())
				w.rival(w.t, 1)()
			}
		},
		"second claim": func(w worker) {
			w.release(w.reserve())
			w.afterClaim = func() {
				time.Sleep(ttr / 2)
				w.afterClaim = w.rival(w.t, 1)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := (&model{length: 1}).join(t, "a", 1)
				delay(w)
				require.Equal(t, "2-0", w.reserve().ID)
			})
		})
	}
}

func TestTrimFoundInTimeOutlastsTheTTR(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 8}).join(t, "a", 8)
		w.warmUp()
		w.trimmed = 8
		for n := 5; n <= 8; n++ {
			r := w.reserve()
			require.Equal(t, fmt.Sprint(n, "-0"), r.ID)
			time.Sleep(2 * ttr)
			held, err := r.Touch(t.Context())
			require.NoError(t, err)
			require.True(t, held)
		}
	})
}

func TestRedeliveredEntryIsTouchedAfterATrim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := heldBy("dead", 1, 2*ttr).join(t, "a", 1)
		r := w.reserve()
		w.trimmed = 1
		held, err := r.Touch(t.Context())
		require.NoError(t, err)
		require.True(t, held)
	})
}

// A recently renewed entry must not weaken the guard of an expired one in the same batch.
func TestCloseSparesAnEntryThatARivalHasJustClaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{length: 100}
		w := m.join(t, "closing", 10)
		for len(w.c.ahead) < 2 {
			w.run(1, 0)
		}
		expired, young := m.pending[0], m.pending[1]
		expired.since = time.Now().Add(-2 * ttr)
		w.beforeClaim = func() { expired.Consumer, expired.since = "rival", time.Now() }
		require.NoError(t, w.c.Close(t.Context()))
		require.Equal(t, "rival", expired.Consumer)
		require.Zero(t, young.Deliveries, "released")
	})
}

func TestATrimIsFoundByTheLastClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		r := w.reserve()
		w.beforeEachClaim(func(n int) {
			w.loseClaim = n < maxClaims
			if n == maxClaims {
				w.trimmed = 1
			}
		})
		require.True(t, w.touch(r))
		require.True(t, r.Trimmed())
	})
}

func TestAnEntryThatEludesEveryClaimIsNotTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		r := w.reserve()
		time.Sleep(time.Second)
		w.beforeEachClaim(func(n int) {
			require.LessOrEqual(t, n, maxClaims)
			w.pending[0].since = w.pending[0].since.Add(time.Millisecond)
		})
		require.False(t, w.touch(r))
		require.False(t, r.Trimmed())
	})
}

// beforeEachClaim calls f with the number of each further claim, from 1.
func (v *view) beforeEachClaim(f func(n int)) {
	v.beforeClaim = func() {
		f(1)
		v.beforeEachClaim(func(n int) { f(n + 1) })
	}
}

func TestARedeliveryCompletedAfterALostTouchIsNotTrimmed(t *testing.T) {
	withDue(t, 1, 1, func(t *testing.T, s *slotted) {
		r := s.reserve()
		s.loseClaim = true
		require.True(t, s.touch(r))
		require.NoError(t, s.Ack(t.Context(), r.ID)) // by its earlier holder
		require.False(t, s.touch(r))
	})
}

func TestATouchThatLostItsReplyStillProvesALaterTrim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		r := w.reserve()
		time.Sleep(ttr * 3 / 4)
		ctx, cancel := context.WithCancel(t.Context())
		w.loseClaim, w.afterClaim = true, cancel
		_, err := r.Touch(ctx)
		require.Error(t, err)

		time.Sleep(ttr * 3 / 4)
		w.trimmed = 1
		require.True(t, w.touch(r))
	})
}

func TestOnlyAKnownLastDeletionProvesATrim(t *testing.T) {
	require.True(t, Trimmed("5-0", "6-0", "4-0"))
	require.False(t, Trimmed("5-0", "6-0", "5-0"))
	require.False(t, Trimmed("5-0", "6-0", ""))
}
