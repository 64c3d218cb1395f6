package fdengine_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// record holds the history and outcome of one command in a model run.
type record struct {
	w        *world
	plan     *plan
	sequence *sequence // the command's sequence; nil if a completion submitted the command
	epoch    int       // number of Stream.Reset calls before the command was submitted
	op       string
	ctx      ctxPlan
	cancel   func() // cancels the context, if ctx.how is "on arrival" or "in its decoder"

	boundTo *pool.Conn // Spec.Conn

	callerID uint64 // the caller's goroutine, if the program has a lone caller
	encoded  bool   // the reply came through an attempt.Receiver, which is not told of earlier sends

	released atomic.Bool // the command has its outcome, so the engine must not use it again

	// Guarded by world.mu until the run is over.
	completions  int // number of outcomes delivered; must be 1 after the run
	err          error
	rejected     bool // Submit or TrySubmit returned err
	submittedAt  time.Duration
	settledAt    time.Duration
	canceledAt   time.Duration // when the context was canceled or expired; 0 = never
	decodedAt    time.Duration
	withdrawnOn  int  // number of connections dialed when Withdraw was called; 0 = never
	withdrawn    bool // Withdraw was called
	oversized    bool // the server sent a reply that exceeds MaxReply
	shown        int  // calls of OnReply
	samples      []fdengine.Sample
	decodes      int
	sends        int
	maybe        bool
	answer       string
	verdictRetry bool   // the command's Verdict requested a retry after a successful reply
	misuse       string // descriptions of the engine's contract violations, if any
}

// sequence is a series of commands that the engine must write in order: those that one caller
// submits directly, or those of one Stream.
type sequence struct {
	name   string
	stream *fdengine.Stream
	epoch  int
	all    []*record
}

// command is the Command that the model submits. Its fields have no lock and are overwritten once
// the outcome is delivered, so the race detector catches any later access by the engine.
type command struct {
	r        *record
	token    string
	spec     fdengine.Spec
	pad      string
	judged   int
	panicked bool
}

// judging is a command that implements Verdicter, so it classifies its own replies.
type judging struct{ *command }

// declaring and judgingDeclaring are commands that declare a preamble.
type (
	declaring        struct{ *command }
	judgingDeclaring struct{ judging }
)

func (d declaring) Preamble(request []byte) int        { return d.preamble(request) }
func (d judgingDeclaring) Preamble(request []byte) int { return d.preamble(request) }

// preamble returns the number of leading bytes of request that have no effect on the scripted
// server, which counts an execution for each ECHO but none for ASKING.
func (c *command) preamble(request []byte) int {
	if c.r.plan.leading == "ECHO" {
		return len(scripted.AppendRequest(nil, "ECHO", "p"+c.token)) - 1
	}
	return len(request) - 1
}

func newCommand(r *record) fdengine.Command {
	p := r.plan
	c := &command{r: r, token: p.token, pad: strings.Repeat("x", p.size)}
	c.spec = fdengine.Spec{Class: p.class, Budget: p.budget, Timeout: p.timeout, FailFast: p.failFast, Opaque: p.opaque, Atomic: p.atomic, Conn: r.boundTo}
	switch p.leading {
	case "ASKING":
		c.spec.Frames, c.spec.Skip = 2, 1
	case "ECHO":
		c.spec.Frames = 2
	}
	switch {
	case p.own:
		return owned{c}
	case p.judge != "" && p.declares:
		return judgingDeclaring{judging{c}}
	case p.judge != "":
		return judging{c}
	case p.declares:
		return declaring{c}
	}
	return c
}

func (c *command) self() *command { return c }

func commandOf(cmd fdengine.Command) *command { return cmd.(interface{ self() *command }).self() }

func (c *command) Name() string { return c.r.plan.token }

func (c *command) Spec() fdengine.Spec {
	if c.r.plan.encode == "panics in Spec" {
		c.r.w.crash(byPanic, "Spec")
	}
	return c.spec
}

var (
	errEncode = errors.New("cannot encode")
	errDecode = errors.New("cannot decode")
)

func (c *command) AppendRequest(dst []byte) ([]byte, error) {
	switch c.r.plan.encode {
	case "fails":
		return nil, errEncode
	case "panics":
		c.r.w.crash(byPanic, "encoder")
	}
	switch c.r.plan.leading {
	case "ASKING":
		dst = scripted.AppendRequest(dst, "ASKING")
	case "ECHO":
		dst = scripted.AppendRequest(dst, "ECHO", "p"+c.token)
	}
	return scripted.AppendRequest(dst, "ECHO", c.token, c.pad), nil
}

// misused records that the engine violated the Command contract for r.
func (r *record) misused(format string, args ...any) {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	r.misuse += fmt.Sprintf(format, args...) + "; "
}

// DecodeReply records the reply, injects the planned decoder fault and checks that the reply
// belongs to this command.
func (c *command) DecodeReply(reply fdengine.Reply) error {
	r := c.r
	if r.released.Load() {
		r.misused("decoded after it was released")
		return nil
	}
	w, frame := r.w, string(reply.Frame)
	w.checkGoroutine("the decoder of "+c.token, r)
	w.mu.Lock()
	r.decodes++
	r.sends = reply.Sends
	r.maybe = reply.Maybe
	r.answer = frame[:min(len(frame), 60)]
	r.decodedAt = w.now()
	w.mu.Unlock()
	if r.ctx.how == "in its decoder" && r.cancel != nil {
		r.cancel()
	}
	w.withdraw()
	switch r.plan.decode {
	case "fails":
		return errDecode
	case "panics":
		w.poison()
		w.crash(byPanic, "decoder")
	case "exits":
		w.poison()
		w.crash(byGoexit, "decoder")
	}
	if r.plan.leading == "ECHO" {
		rest, ok := strings.CutPrefix(frame, string(scripted.AppendBulk(nil, "p"+c.token)))
		if !ok && !w.p.surplus {
			r.misused("got %q for the first of two", r.answer)
		}
		frame = rest
	}
	if line, ok := strings.CutPrefix(frame, "-"); ok {
		return &scripted.ServerError{Line: strings.TrimSuffix(line, "\r\n")}
	}
	_, text, _ := strings.Cut(frame, "\r\n")
	if text != c.token+"\r\n" && !strings.HasPrefix(text, c.token+":") && !w.p.surplus {
		r.misused("got the reply %q", r.answer)
	}
	return nil
}

func (j judging) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	c, r := j.command, j.r
	if r.released.Load() {
		r.misused("judged after it was released")
		return fdengine.Verdict{}
	}
	r.w.checkGoroutine("the verdict of "+c.token, r)
	if i := bytes.LastIndexByte(frames[:len(frames)-2], '\n'); frames[i+1] == '-' {
		line := string(frames[i+2 : len(frames)-2])
		v := scripted.Judge(line)
		if closesConn(line, v) {
			r.w.poison()
		}
		if r.plan.leading == "ECHO" && v.Ran == fdengine.RanNo { // its first request has run
			v.Ran = fdengine.RanMaybe
			if r.plan.opaque {
				v.Conn = fdengine.Keep
			}
		}
		return v
	}
	c.judged++
	switch r.plan.judge {
	case "again":
		if c.judged <= r.plan.times {
			r.verdictRetry = true
			return fdengine.Verdict{Then: fdengine.RetryHere, After: ms}
		}
	case "panics", "exits":
		if !c.panicked {
			c.panicked = true
			r.w.poison()
			if r.plan.judge == "exits" {
				r.w.crash(byGoexit, "judge")
			}
			r.w.crash(byPanic, "judge")
		}
	case "retires":
		r.w.poison()
		return fdengine.Verdict{Conn: fdengine.Retire}
	case "cuts":
		r.w.poison()
		return fdengine.Verdict{Conn: fdengine.Cut}
	}
	return fdengine.Verdict{}
}

// release marks the command as returned to its caller and overwrites its fields, to expose any
// later use by the engine.
func (c *command) release() {
	c.r.released.Store(true)
	c.token = "scribbled"
	c.pad = ""
	c.judged = -1
	c.panicked = true
	c.spec = fdengine.Spec{Frames: -100, Budget: -100}
}

// Complete implements Completion for all submitted commands. It records the outcome and then
// performs the action in the command's plan.
func (w *world) Complete(cmd fdengine.Command, err error) {
	c := commandOf(cmd)
	r := c.r
	w.recordOutcome(r, err)
	c.release()
	switch r.plan.done {
	case "panics":
		w.crash(byPanic, "completion")
	case "exits":
		w.crash(byGoexit, "completion")
	case "submits":
		w.submit(w.prepare(r.plan.child, "TrySubmit", ctxPlan{}, nil))
	case "does":
		w.do(w.prepare(r.plan.child, "Do", ctxPlan{}, nil))
	case "closes":
		w.closeNow()
	case "shuts down":
		w.shutdowns.Go(func() { _ = w.shutdown(w.Engine, 20*ms) })
	case "blocks":
		time.Sleep(3 * ms)
	}
}

// recordOutcome counts an outcome of r, and stores its error and time if it is the first.
func (w *world) recordOutcome(r *record, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r.completions++
	if r.completions == 1 {
		r.err, r.settledAt = err, w.now()
	}
}
