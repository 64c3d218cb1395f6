package fdengine_test

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/scripted"
)

// record is one command under way and what became of it.
type record struct {
	w      *world
	plan   *plan
	lane   *lane // whose order it is in; nil for a child
	epoch  int   // Resets of the stream before it
	op     string
	ctx    leave
	cancel func() // for contexts that end by what happens to the command

	released atomic.Bool // the engine must not touch the command any more

	// Guarded by world.mu until the run is over.
	told     int // outcomes told
	err      error
	rejected bool // Submit or TrySubmit returned err
	asked    time.Duration
	settled  time.Duration
	left     time.Duration // when its context ended; 0 = it did not
	decoded  time.Duration
	decodes  int
	sends    int
	maybe    bool
	answer   string
	again    bool   // its own verdict sent it again though it had run, or would have
	touched  string // how the engine misused it
}

// lane is a series of commands whose order is promised: one caller's own, or one stream's.
type lane struct {
	name   string
	stream *fdengine.Stream
	epoch  int
	all    []*record
}

// command is what the engine sees. Its fields are not locked, and are scribbled over when the
// engine has let go of it, so that the race detector sees an engine that comes back.
type command struct {
	r        *record
	token    string
	spec     fdengine.Spec
	pad      string
	judged   int
	panicked bool
}

// judging is a command that judges its own replies.
type judging struct{ *command }

// declaring and judgingDeclaring are commands that declare a preamble.
type (
	declaring        struct{ *command }
	judgingDeclaring struct{ judging }
)

func (d declaring) Preamble(request []byte) int        { return d.preamble(request) }
func (d judgingDeclaring) Preamble(request []byte) int { return d.preamble(request) }

// preamble is true to the server: it counts an execution for each ECHO, and none for ASKING.
func (c *command) preamble(request []byte) int {
	if c.r.plan.front == "ECHO" {
		return len(scripted.AppendRequest(nil, "ECHO", "p"+c.token)) - 1
	}
	return len(request) - 1
}

func newCommand(r *record) fdengine.Command {
	p := r.plan
	c := &command{r: r, token: p.token, pad: strings.Repeat("x", p.size)}
	c.spec = fdengine.Spec{Class: p.class, Budget: p.budget, Timeout: p.timeout, FailFast: p.fast, Opaque: p.opaque}
	switch p.front {
	case "ASKING":
		c.spec.Frames, c.spec.Skip = 2, 1
	case "ECHO":
		c.spec.Frames = 2
	}
	switch {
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

func of(cmd fdengine.Command) *command { return cmd.(interface{ self() *command }).self() }

func (c *command) Spec() fdengine.Spec { return c.spec }

var (
	errEncode = errors.New("cannot encode")
	errDecode = errors.New("cannot decode")
)

func (c *command) AppendRequest(dst []byte) ([]byte, error) {
	switch c.r.plan.encode {
	case "fails":
		return nil, errEncode
	case "panics":
		panic("encoder")
	}
	switch c.r.plan.front {
	case "ASKING":
		dst = scripted.AppendRequest(dst, "ASKING")
	case "ECHO":
		dst = scripted.AppendRequest(dst, "ECHO", "p"+c.token)
	}
	return scripted.AppendRequest(dst, "ECHO", c.token, c.pad), nil
}

func (r *record) misused(format string, args ...any) {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	r.touched += fmt.Sprintf(format, args...) + "; "
}

// DecodeReply keeps the reply, and checks that it is this command's own.
func (c *command) DecodeReply(reply fdengine.Reply) error {
	r := c.r
	if r.released.Load() {
		r.misused("decoded after it was released")
		return nil
	}
	w, frame := r.w, string(reply.Frame)
	w.mu.Lock()
	r.decodes++
	r.sends, r.maybe, r.answer, r.decoded = reply.Sends, reply.Maybe, frame[:min(len(frame), 60)], w.now()
	w.mu.Unlock()
	if r.ctx.how == "in its decoder" && r.cancel != nil {
		r.cancel()
	}
	switch r.plan.decode {
	case "fails":
		return errDecode
	case "panics":
		w.poison()
		panic("decoder")
	case "exits":
		w.poison()
		runtime.Goexit()
	}
	if r.plan.front == "ECHO" {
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
	if i := bytes.LastIndexByte(frames[:len(frames)-2], '\n'); frames[i+1] == '-' {
		line := string(frames[i+2 : len(frames)-2])
		v := scripted.Judge(line)
		if ends(line, v) {
			r.w.poison()
		}
		if r.plan.front == "ECHO" && v.Ran == fdengine.RanNo { // its first request has run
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
			r.again = true
			return fdengine.Verdict{Then: fdengine.RetryHere, After: ms}
		}
	case "panics", "exits":
		if !c.panicked {
			c.panicked = true
			r.w.poison()
			if r.plan.judge == "exits" {
				runtime.Goexit()
			}
			panic("judge")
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

// release is the caller taking its command back.
func (c *command) release() {
	c.r.released.Store(true)
	c.token, c.pad, c.judged, c.panicked = "scribbled", "", -1, true
	c.spec = fdengine.Spec{Frames: -100, Budget: -100}
}

// Complete makes world the one completion of all commands.
func (w *world) Complete(cmd fdengine.Command, err error) {
	c := of(cmd)
	r := c.r
	w.tell(r, err)
	c.release()
	switch r.plan.done {
	case "panics":
		panic("completion")
	case "exits":
		runtime.Goexit()
	case "submits":
		w.submit(w.prepare(r.plan.child, "TrySubmit", leave{}, nil))
	case "does":
		w.do(w.prepare(r.plan.child, "Do", leave{}, nil))
	case "closes":
		w.closeNow()
	case "shuts down":
		w.shuts.Go(func() { _ = w.shutdown(w.Engine, 20*ms) })
	case "blocks":
		time.Sleep(3 * ms)
	}
}

// tell notes an outcome.
func (w *world) tell(r *record, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.told++; r.told == 1 {
		r.err, r.settled = err, w.now()
	}
}
