// Package bindingtest checks that a client built on [fdengine] keeps the engine's promises when its
// connections break. The promises depend on what the binding declares: its framing, and each
// command's [fdengine.Spec] and [fdengine.Preambler]. [Run] tests those against a real server.
//
// Call it once for each kind of command. This is the test of INCR in examples/memcached:
//
//	err := bindingtest.Run(t.Context(), bindingtest.Config[*client]{
//		Open: func(dial bindingtest.DialFunc) (*client, error) {
//			return newClient(pool.Options{Addr: s.Addr(), DialFunc: dial})
//		},
//		Do: func(ctx context.Context, c *client, key string) (string, error) {
//			cmd := incr(key)
//			err := c.Do(ctx, cmd)
//			return cmd.value, err
//		},
//		Witness: func(key string) (runs int, reply string, err error) {
//			reply = s.value(key)          // read without the client under test
//			runs, _ = strconv.Atoi(reply) // 0 if the key is missing
//			return runs, reply, nil
//		},
//		BadKeys: []string{"", "a b", "a\r\nmn", strings.Repeat("k", 251)},
//	})
//	if err != nil {
//		t.Fatal(err)
//	}
//
// The server must listen on TCP or a Unix socket, without TLS. It must close a connection once it
// has answered everything before the client's half-close, and send nothing but replies.
package bindingtest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/goroutine"
)

// DialFunc has the type of pool.Options.DialFunc.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Config describes one command of a client of type C. Open, Do and Witness are required.
//
// Each execution gets a new key of 20 lowercase letters and digits. Keep the command small: there
// is one trial, with a new client, for each byte of its request and reply.
type Config[C io.Closer] struct {
	// Open returns a new client that makes all its connections with dial. Run closes it.
	Open func(dial DialFunc) (C, error)

	// Do runs the command once for key, and returns its reply as text. It must succeed on a healthy
	// connection, and [fdengine.FateOf] must work on its error. It is called concurrently. A reply
	// that differs from key to key gives the strongest test.
	Do func(ctx context.Context, client C, key string) (reply string, err error)

	// Witness asks the server about key, without the client under test. runs is how often the
	// command's effect is present: the value of a counter, the number of jobs, 0 or 1 for an
	// idempotent write. For a command with several effects it is the highest count. reply is what a
	// successful Do must have returned.
	Witness func(key string) (runs int, reply string, err error)

	// Prepare, if set, is called before Do, for example to store the value that a read returns.
	// Prepare and Witness are called only on Run's goroutine.
	Prepare func(key string) error

	// ReadOnly means that the command has no effect, so that Witness's runs is ignored.
	ReadOnly bool

	// BadKeys are passed to Do in the midst of other calls. They may fail, but must not give
	// another call a wrong reply or fate. Include keys that are empty, too long or contain
	// delimiters.
	BadKeys []string

	// Timeout bounds each call of Do, and each wait for the server to close. The default is 30 s.
	Timeout time.Duration

	// StressRounds adds that many rounds of concurrent calls, during which connections are cut at
	// random bytes and some contexts are canceled. A round has a new client and 256 calls. The
	// default is none.
	StressRounds int
}

// Run tests the command that c describes, and returns the first violation that it finds. If ctx
// ends first, the error wraps that of ctx.
//
// It first runs the command concurrently on healthy connections, with whole replies, with replies
// that arrive byte by byte, and among the BadKeys. Then it cuts the connection at each byte of the
// request, so that the client's Write returns a partial count, and at each byte of the reply. The
// server finishes with all that it has received before the client can reconnect. Run checks that
//
//   - a successful command has run once and returns its own reply, and only after all of it;
//   - no effect is present twice, which exposes a Replay command that is not idempotent;
//   - a command reported as NotSent has had no effect;
//   - the client's next command succeeds after a cut.
//
// If the client sets [fdengine.Options.AllowCallerIO], Run repeats the cuts while the caller uses the
// connection itself. That needs a server that answers within 10 ms, because the engine stops lending
// a slow connection. Last come the [Config.StressRounds], with the same checks.
func Run[C io.Closer](ctx context.Context, c Config[C]) error {
	if c.Open == nil || c.Do == nil || c.Witness == nil {
		return errors.New("bindingtest: Config.Open, Do and Witness are required")
	}
	if c.Timeout <= 0 {
		c.Timeout = 30 * time.Second
	}

	t := &tester[C]{Config: c, ctx: ctx, prefix: "k" + strings.ToLower(rand.Text()[:12]), suspect: "AppendRequest"}
	if err := t.concurrent(false, nil); err != nil {
		return fmt.Errorf("bindingtest: on a healthy connection: %w", err)
	}
	if err := t.concurrent(true, nil); err != nil {
		return fmt.Errorf("bindingtest: with replies that arrive byte by byte: %w", err)
	}
	for _, key := range c.BadKeys {
		if err := t.concurrent(false, &key); err != nil {
			return fmt.Errorf("bindingtest: after the bad key %.40q: %w", key, err)
		}
	}

	if err := t.cutEverywhere(); err != nil {
		return fmt.Errorf("bindingtest: %w", err)
	}
	if err := t.cutLoneCalls(); err != nil {
		return fmt.Errorf("bindingtest: for a lone caller: %w", err)
	}

	t.suspect = "Spec.Class, Preamble and the client's own retries"
	for range c.StressRounds {
		if err := t.stress(); err != nil {
			return fmt.Errorf("bindingtest: with concurrent cuts and cancels: %w", err)
		}
	}
	return nil
}

type tester[C io.Closer] struct {
	Config[C]
	ctx    context.Context
	prefix string // of all keys
	keys   int    // handed out so far

	suspect string // the likely cause of a duplicate in the current phase
	lone    bool   // the trials prepare the path of a lone caller
}

func outcome(err error) string {
	if err == nil {
		return "reported success"
	}
	return "failed with: " + err.Error()
}

// call is one execution of the command.
type call struct {
	key        string
	mayFail    bool
	canceledBy *network // if set, its next write cancels the call
	reply      string
	err        error
	canceled   bool // its context was canceled before Do returned
}

// trial runs f with a new client that has made a call already, and so has finished its handshake.
// Then it waits until the server has seen all that was sent, and checks the n calls given to f.
// Those that f does not need must get an empty key.
func (t *tester[C]) trial(n int, f func(C, *network, []call)) (*network, error) {
	if err := t.ctx.Err(); err != nil {
		return nil, err
	}

	nw := &network{timeout: t.Timeout}
	warmUp := 1
	if t.lone {
		nw.loneCaller = goroutine.ID()
		warmUp = loneWarmUp
	}

	calls := make([]call, warmUp+n)
	for i := range calls {
		t.keys++
		calls[i].key = fmt.Sprintf("%s%07d", t.prefix, t.keys)
		if t.Prepare != nil {
			if err := t.Prepare(calls[i].key); err != nil {
				return nil, fmt.Errorf("Config.Prepare: %w", err)
			}
		}
	}

	client, err := t.Open(nw.dial)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("Config.Open: %w", err), nw.close())
	}
	for i := 0; i < warmUp && err == nil; i++ {
		if i >= loneStreak {
			nw.pauseUnlessLent()
		}
		t.do(client, &calls[i])
		err = calls[i].err
	}
	if err == nil {
		f(client, nw, calls[warmUp:])
	}

	err = nw.close()
	_ = client.Close() // may well complain about its connections
	if ended := t.ctx.Err(); ended != nil {
		return nil, ended // the calls that this has failed say nothing about the client
	}

	for i := 0; i < len(calls) && err == nil; i++ {
		if calls[i].key != "" {
			err = t.check(calls[i])
		}
	}
	return nw, err
}

func (t *tester[C]) do(client C, c *call) {
	ctx, cancel := context.WithTimeout(t.ctx, t.Timeout)
	defer cancel()
	if c.canceledBy != nil {
		c.canceledBy.beforeNextWrite(cancel)
	}

	c.reply, c.err = t.Do(ctx, client, c.key)
	c.canceled = ctx.Err() == context.Canceled
	if c.err != nil && ctx.Err() == context.DeadlineExceeded {
		c.mayFail = false // a hang is no acceptable outcome
	}
}

// check compares the outcome of c with the server's state.
func (t *tester[C]) check(c call) error {
	fate := fdengine.FateOf(c.err)
	failedAsAnswered := c.err != nil && fate == fdengine.Answered
	if failedAsAnswered && c.canceled {
		return fmt.Errorf("the command for %s was canceled but is reported as Answered (check the client's errors: without a result it is MaybeExecuted): %w", c.key, c.err)
	}
	if failedAsAnswered || c.err != nil && !c.mayFail {
		return fmt.Errorf("the command for %s failed (check Protocol.Next and Spec.Frames): %w", c.key, c.err)
	}

	runs, want, err := t.Witness(c.key)
	switch {
	case err != nil:
		return fmt.Errorf("Config.Witness(%q): %w", c.key, err)
	case !t.ReadOnly && runs > 1:
		return fmt.Errorf("the command for %s ran %d times (check %s) and %s", c.key, runs, t.suspect, outcome(c.err))
	case !t.ReadOnly && runs > 0 && (fate == fdengine.NotSent || errors.Is(c.err, fdengine.ErrNotSent)):
		return fmt.Errorf("the command for %s had an effect but is reported as NotSent (check Preamble and the client's errors): %w", c.key, c.err)
	case c.err != nil:
		return nil
	case !t.ReadOnly && runs < 1:
		return fmt.Errorf("the command for %s succeeded but had no effect", c.key)
	case c.reply != want:
		return fmt.Errorf("the command for %s got the wrong reply %q, want %q (check Protocol.Next and Spec.Frames)", c.key, c.reply, want)
	}
	return nil
}

// concurrent pipelines many calls, some of them with badKey if that is set, and then makes a last
// one.
func (t *tester[C]) concurrent(drip bool, badKey *string) error {
	const callers, each = 16, 4
	_, err := t.trial(callers*each+1, func(client C, nw *network, calls []call) {
		nw.drip.Store(drip)

		var next atomic.Int64
		var wg sync.WaitGroup
		for range callers {
			wg.Go(func() {
				for range each {
					i := next.Add(1) - 1
					if badKey != nil && i%callers == callers/2 {
						t.do(client, &call{key: *badKey})
					}
					calls[i].mayFail = badKey != nil // the binding may close the connection
					t.do(client, &calls[i])
				}
			})
		}
		wg.Wait()

		t.do(client, &calls[len(calls)-1])
	})
	return err
}

// stress pipelines many calls, cancels a quarter of them, and cuts a connection now and then.
func (t *tester[C]) stress() error {
	const callers, each, cutEvery, maxOffset = 16, 16, 32, 256
	_, err := t.trial(callers*each+2, func(client C, nw *network, calls []call) {
		var wg sync.WaitGroup
		var started atomic.Int64
		for own := range slices.Chunk(calls[:callers*each], each) {
			wg.Go(func() {
				for i := range own {
					if started.Add(1)%cutEvery == 1 {
						nw.arm([]side{request, reply}[mathrand.IntN(2)], mathrand.IntN(maxOffset))
					}
					own[i].mayFail = true
					if mathrand.IntN(4) == 0 {
						own[i].canceledBy = nw
					}
					t.do(client, &own[i])
				}
			})
		}
		wg.Wait()

		nw.arm("", 0)
		last := calls[callers*each:]
		last[0].mayFail = true // its connection may have been cut already
		t.do(client, &last[0])
		t.do(client, &last[1])
	})
	return err
}

// cutEverywhere cuts a call at each byte of its request, and of its reply.
func (t *tester[C]) cutEverywhere() error {
	for _, side := range []side{request, reply} {
		t.suspect = "Spec.Frames and Preamble"
		if side == reply {
			t.suspect = "Spec.Class"
		}

		for at, reached := 0, true; reached; at++ {
			var err error
			if reached, err = t.cut(side, at); err != nil {
				return fmt.Errorf("with the %s cut after %d bytes: %w", side, at, err)
			}
			if at == 0 && !reached {
				return fmt.Errorf("no %s passed through the dial function given to Config.Open", side)
			}
		}
	}
	return nil
}

const (
	loneStreak = 8              // as in fdengine: the calls in sequence after which it lends its connection
	loneWarmUp = 2 * loneStreak // calls that a trial makes for that
)

// cutLoneCalls repeats the cuts on the engine's path for a lone caller, if the client takes that path.
func (t *tester[C]) cutLoneCalls() error {
	t.lone = true
	defer func() { t.lone = false }()

	nw, err := t.trial(4*loneWarmUp, func(client C, nw *network, calls []call) {
		for i := range calls {
			nw.pauseUnlessLent()
			t.do(client, &calls[i])
		}
	})
	if err != nil || !nw.callerWrote.Load() {
		return err
	}
	return t.cutEverywhere()
}

// cut makes one call whose request or reply is cut after at bytes, and reports whether it had more.
func (t *tester[C]) cut(s side, at int) (reached bool, err error) {
	var succeeded, retried bool
	nw, err := t.trial(2, func(client C, nw *network, calls []call) {
		nw.arm(s, at)
		calls[0].mayFail = true
		t.do(client, &calls[0])
		succeeded = calls[0].err == nil

		nw.spareOthers()
		var cut bool
		cut, retried = nw.state()
		if cut {
			t.do(client, &calls[1])
		} else { // stay armed, to notice the rest of a reply that the client did not wait for
			calls[0].mayFail = false
			calls[1].key = ""
		}
	})
	if err != nil {
		return false, err
	}

	reached, _ = nw.state()
	if reached && s == reply && succeeded && !retried {
		return true, errors.New("the command succeeded without the rest of its reply (check Protocol.Next and Spec.Frames)")
	}
	return reached, nil
}
