package pool_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
)

// A caller beside a late dial takes whichever connects first. If neither does, only the older one runs
// on. A late dial's error goes to the next caller whose wait ends, unless a dial has ended since.
//
// A step has the form "action -> the dials that run afterwards, and the results of the callers". The
// dials are numbered from 0. "lease" waits for at most 1 s, and "wait" lets that pass.
func TestCallersShareLateDials(t *testing.T) {
	const (
		oneLate = "lease -> 0; wait -> 0 timeout; "
		twoLate = "lease -> 0; lease -> 0 1; wait -> 0 1 timeout timeout; "
	)
	for name, script := range map[string]string{
		"its own connects":   oneLate + "lease -> 0 1; connect 1 -> has-1",
		"the late connects":  oneLate + "lease -> 0 1; connect 0 -> has-0",
		"neither connects":   oneLate + "lease -> 0 1; wait -> 0 timeout",
		"its own fails":      oneLate + "lease -> 0 1; fail 1 -> 0 boom; lease -> 0 2; wait -> 0 timeout",
		"the late fails":     oneLate + "lease -> 0 1; fail 0 -> 1; wait -> 1 boom; lease -> 1 2; wait -> 1 timeout",
		"the late times out": oneLate + "lease -> 0 1; expire 0 -> 1; wait -> 1 timeout",
		"the caller cancels": oneLate + "lease -> 0 1; cancel -> 0 canceled; lease -> 0 2; wait -> 0 timeout",

		"an unclaimed one connects":   twoLate + "lease -> 0 1 2; connect 1 -> 0 has-1; lease -> 0 3; wait -> 0 timeout",
		"each caller claims another":  twoLate + "lease -> 0 1 2; lease -> 0 1 2 3; connect 2 -> 1 3 has-2; connect 3 -> has-3",
		"an ended one is not claimed": twoLate + "fail 0 -> 1; lease -> 1 2; wait -> 1 boom",

		"a taken connection ends no dial": oneLate + "connect 0 -> ; lease -> has-0; lease -> 1; connect 1 -> has-1",
		"its success clears an error":     oneLate + "fail 0 -> ; lease -> 1; connect 1 -> has-1; lease -> 2; wait -> 2 timeout",
		"a late success clears an error":  twoLate + "fail 0 -> 1; connect 1 -> ; lease -> has-1; lease -> 2; wait -> 2 timeout",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newHeldDials(t, pool.Options{DialTimeout: time.Hour})
				for step := range strings.SplitSeq(script, "; ") {
					action, want, _ := strings.Cut(step, " -> ")
					require.Equal(t, want, d.play(action), step)
				}
			})
		})
	}
}

// A late dial ends at DialTimeout, and without one after dialctx.Fallback.
func TestLateDialEndsWithoutDialTimeout(t *testing.T) {
	for timeout, lasts := range map[time.Duration]time.Duration{time.Hour: time.Hour, -1: time.Second + dialctx.Fallback} {
		synctest.Test(t, func(t *testing.T) {
			d := newHeldDials(t, pool.Options{DialTimeout: timeout})
			end := time.Now().Add(lasts)
			d.play("lease")

			time.Sleep(time.Until(end) - 1)
			require.Equal(t, "0 timeout", d.state())

			time.Sleep(time.Nanosecond)
			require.Empty(t, d.state())
			require.Zero(t, d.pool.Stats().Open)
		})
	}
}

// The address of a late dial may be dead, so the next dial must not trust a cached one.
func TestFindIsNotifiedOfALateDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		flags := make(chan bool, 2)
		d := newHeldDials(t, pool.Options{Find: func(_ context.Context, failed bool) (string, error) {
			flags <- failed
			return "a.test:1", nil
		}})

		d.play("lease")
		d.play("wait")
		require.False(t, <-flags)

		d.play("lease")
		require.True(t, <-flags)
	})
}

// A caller whose context ends together with its wait has not canceled its dial.
func TestDialOutlivesAContextThatEndsWithTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 20 { // the pool sees either end first
			d := newHeldDials(t, pool.Options{})
			end := time.Now().Add(time.Second)
			ctx, cancel := context.WithDeadline(t.Context(), end)

			_, err := d.pool.Lease(dialctx.Until(ctx, end))
			cancel()
			require.Equal(t, context.DeadlineExceeded, err)
			require.Equal(t, "0", d.state())
		}
	})
}

// heldDials is a pool whose handshakes wait for the test.
type heldDials struct {
	pool    *pool.Pool
	cancel  context.CancelFunc // of the latest caller
	results chan string

	lock    sync.Mutex   // guards answers
	answers []chan error // by the number of the dial; nil once it has ended
}

func newHeldDials(t *testing.T, o pool.Options) *heldDials {
	d := &heldDials{results: make(chan string, 10)}
	o.DialFunc, o.Handshake = new(peer).dial, d.handshake
	d.pool = newPool(t, o)
	return d
}

func (d *heldDials) handshake(ctx context.Context, dial *pool.Dial) (err error) {
	answer := make(chan error)
	d.lock.Lock()
	n := len(d.answers)
	d.answers = append(d.answers, answer)
	d.lock.Unlock()

	dial.Conn.ServerID = fmt.Sprint(n)
	select {
	case err = <-answer:
	case <-ctx.Done():
		err = ctx.Err()
	}

	d.lock.Lock()
	defer d.lock.Unlock()
	d.answers[n] = nil
	return err
}

// play performs one action of a script, and returns the state that follows.
func (d *heldDials) play(action string) string {
	switch verb, n, _ := strings.Cut(action, " "); verb {
	case "lease":
		ctx, cancel := context.WithCancel(dialctx.Until(context.Background(), time.Now().Add(time.Second)))
		d.cancel = cancel
		go d.lease(ctx)
	case "wait":
		time.Sleep(time.Second)
	case "cancel":
		d.cancel()
	default:
		d.lock.Lock()
		answer := d.answers[n[0]-'0']
		d.lock.Unlock()
		answer <- map[string]error{"connect": nil, "fail": errBoom, "expire": context.DeadlineExceeded}[verb]
	}

	time.Sleep(10 * ms) // enough for the check of an idle connection
	return d.state()
}

func (d *heldDials) lease(ctx context.Context) {
	switch c, err := d.pool.Lease(ctx); err {
	case nil:
		d.results <- "has-" + c.ServerID
	case context.DeadlineExceeded:
		d.results <- "timeout"
	case context.Canceled:
		d.results <- "canceled"
	default:
		d.results <- strings.TrimPrefix(err.Error(), "dial peer.test:1: handshake: ")
	}
}

// state lists the running dials, and the results since the last call.
func (d *heldDials) state() string {
	synctest.Wait()
	d.lock.Lock()
	defer d.lock.Unlock()

	var words []string
	for n, answer := range d.answers {
		if answer != nil {
			words = append(words, fmt.Sprint(n))
		}
	}
	for len(d.results) > 0 {
		words = append(words, <-d.results)
	}
	return strings.Join(words, " ")
}
