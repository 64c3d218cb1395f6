package inorder

import (
	"bytes"
	"cmp"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

type speccer interface {
	fdengine.Command
	fdengine.Speccer
}

// member is what the engine gets in place of a command. It passes everything on, unless the command
// is refused or out of time. While it is in flight, only the engine's callbacks use it.
type member struct {
	cmd      speccer
	flight   *flight
	*attempt // nil until the flight is disturbed
	index    int32
	noReplay bool
	skip     skip
}

// skip is the reason why a member of a flight was not submitted.
type skip uint8

const (
	submitted skip = iota
	expired
	deferred // it would overtake a command that is held
)

var errSkipped = errors.New("redis: the pipeline did not submit the command")

// attempt is what became of a member so far.
type attempt struct {
	held    bool             // it has no outcome yet, and the engine will not retry it
	verdict fdengine.Verdict // on its last refusal; zero if it was held for another reason
	refusal *failure.Reply   // the last one
	prefix  []byte           // the ASKING to send ahead of it
	direct  bool             // the batch follows its redirects, not the engine
	hops    int              // such redirects in a row
	final   bool             // its last reply was not one to wait out
	aborted bool             // it is a Wrapper, to be resent bare
	maybe   bool             // an earlier send may have run
	charged int              // sends that count against its budget
	sends   int
}

// compound is a member of several requests.
type compound struct{ *member }

// Preamble implements fdengine.Preambler.
func (c compound) Preamble(request []byte) int {
	n := len(c.asking())
	if p, ok := c.cmd.(fdengine.Preambler); ok {
		return n + p.Preamble(request[n:])
	}
	return len(request) - 1
}

// command returns what to submit for m.
func (m *member) command() fdengine.Command {
	if _, ok := m.cmd.(fdengine.Preambler); ok || m.asking() != nil {
		return compound{m}
	}
	return m
}

// Unwrap returns the command that cmd stands for in a Batch, or else cmd. again means that the Batch
// has submitted it before. Call it only during the submission.
func Unwrap(cmd fdengine.Command) (_ fdengine.Command, again bool) {
	switch cmd.(type) {
	case *member, compound:
		m := memberOf(cmd)
		return m.cmd, m.attempt != nil
	}
	return cmd, false
}

func (m *member) asking() []byte {
	if m.attempt == nil {
		return nil
	}
	return m.prefix
}

func (m *member) isHeld() bool { return m.attempt != nil && m.held }

// SafeName names the command in metrics.
func (m *member) SafeName() string { return fdengine.NameOf(m.cmd) }

// Spec implements fdengine.Speccer. The engine calls it just before it encodes the request, which in
// a long batch is after the replies to earlier parts.
func (m *member) Spec() fdengine.Spec {
	f := m.flight
	s := m.cmd.Spec()
	m.adjust(&s)
	if s.Timeout > 0 {
		if s.Timeout -= time.Since(f.batch.Began); s.Timeout <= 0 {
			m.skip, f.skipped = expired, true
			return s
		}
	}
	if f.holding.Load() && f.isLinked(m) {
		m.skip, f.skipped = deferred, true
	}
	return s
}

// defaultBudget is that of fdengine.Options.
const defaultBudget = 3

// adjust applies the state of the batch to the command's own Spec.
func (m *member) adjust(s *fdengine.Spec) {
	b := m.flight.batch
	if b.GaveUp {
		s.FailFast = true
	}
	if m.noReplay {
		s.Class = fdengine.NoRetry
	}
	if m.attempt == nil {
		return
	}
	if m.prefix != nil {
		s.Frames, s.Skip = max(s.Frames, 1)+1, s.Skip+1
	}
	s.Budget = cmp.Or(cmp.Or(s.Budget, b.Budget, defaultBudget)-m.charged, -1)
}

// AppendRequest implements fdengine.Command.
func (m *member) AppendRequest(dst []byte) ([]byte, error) {
	if m.skip != submitted {
		return dst, errSkipped
	}
	return m.cmd.AppendRequest(append(dst, m.asking()...))
}

// AppendSplit implements fdengine.Splitter. The engine does not call it for a compound.
func (m *member) AppendSplit(_ fdengine.Command, dst []byte) ([]byte, int, string) {
	if s, ok := m.cmd.(fdengine.Splitter); ok && m.skip == submitted {
		return s.AppendSplit(m.cmd, dst)
	}
	return dst, 0, ""
}

// Verdict implements fdengine.Verdicter.
func (m *member) Verdict(frames []byte, maybe bool) (v fdengine.Verdict) {
	if own, ok := m.cmd.(fdengine.Verdicter); ok {
		v = own.Verdict(frames, maybe)
	} else if frame := bytes.TrimPrefix(frames, []byte(replyOK)); len(frame) > 0 && mayBeError(frame) {
		v = m.flight.batch.source.Judge(frame)
		if last := lastFrame(frame); failure.Parse(last) == nil { // only ASKING was refused
			v.Then = fdengine.Deliver
		}
	}
	if m.attempt != nil {
		m.final = v.Then == fdengine.Deliver
	}
	if w, ok := m.cmd.(Wrapper); ok && w.Aborted() {
		m.flight.holdAborted(m, frames, maybe)
		return v
	}
	if v.Then == fdengine.Deliver && !m.flight.requeuing.Load() {
		return v
	}
	return m.flight.judge(m, v, frames, maybe)
}

// replyOK precedes the reply to a command that follows ASKING.
const replyOK = "+OK\r\n"

func mayBeError(frame []byte) bool { return frame[0] == '-' || frame[0] == '!' || frame[0] == '|' }

func lastFrame(frames []byte) (last []byte) {
	for r := resp.NewReader(frames); r.More(); {
		frame, err := r.Raw()
		if err != nil {
			break
		}
		last = frame
	}
	return last
}

// firstRefusal returns the first error reply in frames, or nil.
func firstRefusal(frames []byte) *failure.Reply {
	for r := resp.NewReader(frames); r.More(); {
		frame, err := r.Raw()
		if e := failure.Parse(frame); e != nil || err != nil {
			return e
		}
	}
	return nil
}

// DecodeReply implements fdengine.Command.
func (m *member) DecodeReply(r fdengine.Reply) error {
	if m.attempt == nil {
		return m.cmd.DecodeReply(r)
	}
	if m.sends += r.Sends; m.held {
		if r.Maybe {
			m.charged += r.Sends - 1
		}
		return nil
	}
	r.Sends, r.Maybe = m.sends, r.Maybe || m.maybe
	return m.cmd.DecodeReply(r)
}
