package bindingtest_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/fdengine/bindingtest"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/pool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// counters is a server that answers each line with its replyTo. "incr KEY" also increments KEY.
type counters struct {
	addr string
	mu   sync.Mutex
	runs map[string]int
}

// replyTo returns the end of a line, which tells the keys of a run apart. A reply is short because
// each of its bytes costs a trial.
func replyTo(line string) string { return line[max(len(line)-5, 0):] }

func startCounters(t *testing.T) *counters {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	s := &counters{addr: l.Addr().String(), runs: map[string]int{}}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go s.serve(conn)
		}
	}()
	return s
}

func (s *counters) serve(conn net.Conn) {
	defer conn.Close()
	for r := bufio.NewReader(conn); ; {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		if key, ok := strings.CutPrefix(line, "incr "); ok {
			s.mu.Lock()
			s.runs[strings.TrimSpace(key)]++
			s.mu.Unlock()
		}
		_, _ = conn.Write([]byte(replyTo(strings.TrimSuffix(line, "\n")) + "\n"))
	}
}

// lines frames lines. With eager it takes an incomplete one for a frame.
type lines struct{ eager bool }

func (lines) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

func (p lines) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n = bytes.IndexByte(buf, '\n') + 1
	if n == 0 && p.eager {
		n = len(buf)
	}
	return n, max(n, len(buf)+1), fdengine.KindReply, nil
}

// command sends format with its key for KEY, and keeps its first reply.
type command struct {
	format     string
	spec       fdengine.Spec
	key, reply string
}

func (c *command) Spec() fdengine.Spec { return c.spec }

func (c *command) AppendRequest(dst []byte) ([]byte, error) {
	return append(dst, strings.ReplaceAll(c.format, "KEY", c.key)...), nil
}

func (c *command) DecodeReply(r fdengine.Reply) error {
	c.reply, _, _ = strings.Cut(string(r.Frame), "\n")
	return nil
}

// claimsPreamble declares that only its last request has an effect.
type claimsPreamble struct{ *command }

func (claimsPreamble) Preamble(request []byte) int { return len(request) - 1 }

// The example of a Preambler in docs/PROTOCOL.md.
type incrIn struct {
	*command
	table string
}

func (c *incrIn) Spec() fdengine.Spec { return fdengine.Spec{Frames: 2, Skip: 1} }

func (c *incrIn) AppendRequest(dst []byte) ([]byte, error) {
	return fmt.Appendf(dst, "use %s\nincr %s\n", c.table, c.key), nil
}

// Preamble covers all but the last byte: use changes only the connection, and a partial incr is ignored.
func (c *incrIn) Preamble(request []byte) int { return len(request) - 1 }

type client struct {
	*fdengine.Engine
	conns *pool.Pool
}

func (c client) Close() error { return errors.Join(c.Engine.Close(), c.conns.Close()) }

type binding struct {
	command
	wrap    func(*command) fdengine.Command
	framing lines
	options fdengine.Options
	change  func(*bindingtest.Config[client])
}

func (b binding) run(t *testing.T) error { return b.runUntil(t.Context(), t) }

func (b binding) runUntil(ctx context.Context, t *testing.T) error {
	s := startCounters(t)
	c := bindingtest.Config[client]{
		Open: func(dial bindingtest.DialFunc) (client, error) {
			conns, err := pool.New(pool.Options{Addr: s.addr, DialFunc: dial})
			require.NoError(t, err)
			o := b.options
			o.Leaser = conns
			o.Protocol = func() fdengine.Protocol { return b.framing }
			o.BackoffMin = time.Millisecond
			e, err := fdengine.New(o)
			return client{e, conns}, err
		},
		Do: func(ctx context.Context, c client, key string) (string, error) {
			cmd := &command{format: b.format, spec: b.spec, key: key}
			var sent fdengine.Command = cmd
			if b.wrap != nil {
				sent = b.wrap(cmd)
			}
			err := c.Do(ctx, sent)
			return cmd.reply, err
		},
		Witness: func(key string) (int, string, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.runs[key], replyTo(key), nil
		},
	}
	if b.change != nil {
		b.change(&c)
	}
	return bindingtest.Run(ctx, c)
}

var (
	incr     = command{format: "incr KEY\n"}
	incrEcho = command{format: "incr KEY\necho\n", spec: fdengine.Spec{Frames: 2}}
)

func TestCorrectBindingsPass(t *testing.T) {
	for name, b := range map[string]binding{
		"one request":  {command: incr},
		"two requests": {command: incrEcho},
		"preamble":     {wrap: func(c *command) fdengine.Command { return &incrIn{c, "t"} }},
	} {
		b.change = func(c *bindingtest.Config[client]) { c.StressRounds = tally.Count(2, 5) }
		require.NoError(t, b.run(t), name)
	}
}

// A client may have a second connection, for checks in the background. A cut of that one after the
// call has returned says nothing about the call's reply.
func TestLateReplyOnAnotherConnectionPasses(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.Copy(io.Discard, conn) // until the end of the trial
			_, _ = conn.Write([]byte("longer than a reply\n"))
			_ = conn.Close()
		}
	}()

	require.NoError(t, binding{command: incr, change: func(c *bindingtest.Config[client]) {
		open := c.Open
		c.Open = func(dial bindingtest.DialFunc) (client, error) {
			if _, err := dial(t.Context(), "tcp", l.Addr().String()); err != nil {
				return client{}, err
			}
			return open(dial)
		}
	}}.run(t))
}

// A client that reports every canceled call as NotSent passes all checks but the stress rounds.
func TestStressFindsAFalseFateAfterCancel(t *testing.T) {
	run := func(rounds int) error {
		return binding{command: incr, change: func(c *bindingtest.Config[client]) {
			do := c.Do
			c.StressRounds = rounds
			c.Do = func(ctx context.Context, client client, key string) (string, error) {
				reply, err := do(ctx, client, key)
				if errors.Is(err, context.Canceled) {
					err = &fdengine.CallError{Fate: fdengine.NotSent, Cause: context.Canceled}
				}
				return reply, err
			}
		}}.run(t)
	}
	require.NoError(t, run(0))
	require.Regexp(t, "cuts and cancels.*reported as NotSent", run(20))
}

// A wrong fate after a cancel is a fault of the client's errors, and says nothing about its framing.
func TestAnsweredAfterCancelDoesNotBlameFraming(t *testing.T) {
	for name, cause := range map[string]error{"wrapped": context.Canceled, "replaced": errors.New("gave up")} {
		err := binding{command: incr, change: func(c *bindingtest.Config[client]) {
			do := c.Do
			c.StressRounds = 20
			c.Do = func(ctx context.Context, client client, key string) (string, error) {
				reply, err := do(ctx, client, key)
				if errors.Is(err, context.Canceled) {
					err = &fdengine.CallError{Fate: fdengine.Answered, Cause: cause}
				}
				return reply, err
			}
		}}.run(t)
		require.ErrorContains(t, err, "was canceled but is reported as Answered", name)
		require.NotContains(t, err.Error(), "Protocol.Next", name)
	}
}

// The calls that fail because Run's own context has ended are no verdict on the binding.
func TestCanceledRunDoesNotBlameFraming(t *testing.T) {
	for _, cancelAt := range []int64{1, 10, 140} { // in a warm-up, among concurrent calls, among the cuts
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		var calls atomic.Int64
		err := binding{command: incr, change: func(c *bindingtest.Config[client]) {
			do := c.Do
			c.Do = func(ctx context.Context, client client, key string) (string, error) {
				if calls.Add(1) == cancelAt {
					cancel()
				}
				return do(ctx, client, key)
			}
		}}.runUntil(ctx, t)
		require.ErrorIs(t, err, context.Canceled)
		require.NotContains(t, err.Error(), "Protocol.Next", "canceled at call %d", cancelAt)
	}
}

func TestBrokenBindingsFail(t *testing.T) {
	claims := func(c *command) fdengine.Command { return claimsPreamble{c} }
	type config = bindingtest.Config[client]
	for name, tc := range map[string]struct {
		binding
		want string // a regular expression
	}{
		"too few Frames": {binding{command: command{format: incrEcho.format}}, `Spec\.Frames`},
		"too many Frames": {binding{
			command: command{format: incr.format, spec: incrEcho.spec}, options: fdengine.Options{ReadTimeout: 50 * time.Millisecond},
		}, `healthy.*Spec\.Frames`},
		"false Replay":   {binding{command: command{format: incr.format, spec: fdengine.Spec{Class: fdengine.Replay}}}, "reply cut after 0 bytes.*ran 2 times.*Spec.Class.*reported success"},
		"false Preamble": {binding{command: incrEcho, wrap: claims}, "request cut after 26 bytes.*ran 2 times.*Preamble"},
		"false Preamble without retries": {
			binding{command: incrEcho, wrap: claims, options: fdengine.Options{Budget: -1}}, "request cut after 26 bytes.*NotSent",
		},
		"partial frames": {binding{command: incr, framing: lines{eager: true}}, `Protocol\.Next`},
		"unchecked key":  {binding{command: incr, change: func(c *config) { c.BadKeys = []string{"a\nb\nc"} }}, "bad key"},
		"no effect":      {binding{command: command{format: "echo KEY\n"}}, "no effect"},
		"own dialer": {binding{command: incr, change: func(c *config) {
			open := c.Open
			c.Open = func(bindingtest.DialFunc) (client, error) { return open(nil) }
		}}, "dial function"},
		"no Witness": {binding{change: func(c *config) { c.Witness = nil }}, "required"},
	} {
		t.Run(name, func(t *testing.T) {
			err := tc.run(t)
			require.Error(t, err)
			require.Regexp(t, tc.want, err.Error())
		})
	}
}

// wrongOnCaller is a command that loses its reply if it is decoded on the goroutine caller.
type wrongOnCaller struct {
	*command
	caller uint64
}

func (c wrongOnCaller) DecodeReply(r fdengine.Reply) error {
	if goroutine.ID() == c.caller {
		return nil
	}
	return c.command.DecodeReply(r)
}

func TestRunReachesTheLoneCaller(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("connections are not lent")
	}
	b := binding{command: command{format: "incr KEY\n"}, options: fdengine.Options{AllowCallerIO: true}}
	require.NoError(t, b.run(t))
	b.wrap = func(c *command) fdengine.Command { return wrongOnCaller{c, goroutine.ID()} }
	require.ErrorContains(t, b.run(t), "for a lone caller")
	b.options.AllowCallerIO = false
	require.NoError(t, b.run(t))
}
