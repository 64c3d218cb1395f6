package beanstalkd

import (
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// protocol implements fdengine.Protocol: it splits the input of one connection into replies and
// classifies them. Only that connection's reader goroutine uses it.
type protocol struct{ scan *beanstalk.Scanner }

func newProtocol() fdengine.Protocol {
	return &protocol{scan: beanstalk.NewScanner(beanstalk.Limits{})}
}

// Next implements fdengine.Protocol. The server sends no push messages.
func (p *protocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, k, err := p.scan.Next(buf)
	if k == beanstalk.KindRefusal {
		kind = fdengine.KindRefusal
	}
	return n, need, kind, err
}

// Verdict implements fdengine.Protocol.
func (p *protocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	r, _, err := beanstalk.Parse(frame)
	if err != nil {
		return fdengine.Verdict{Conn: fdengine.Cut}
	}
	return verdictOf(r.Word)
}

// verdictOf returns the verdict for a reply's first word, which tells the engine whether to deliver
// the reply or retry the command. Replies other than errors are simply delivered.
//
// A verdict with RanNo states that the command did not run, so even a NoRetry command may be
// retried. OUT_OF_MEMORY is retried on the same server, since that condition is usually temporary.
// After DRAINING, the command goes to another server if the engine has a Rerouter, and otherwise
// fails. If the server could not parse a request, it may be reading a job body as commands, so the
// connection is closed.
func verdictOf(w beanstalk.Word) fdengine.Verdict {
	switch w {
	case beanstalk.Draining:
		return fdengine.Verdict{Then: fdengine.Reroute, Ran: fdengine.RanNo}
	case beanstalk.OutOfMemory:
		return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo}
	case beanstalk.JobTooBig, beanstalk.NotFound, beanstalk.NotIgnored:
		return fdengine.Verdict{Ran: fdengine.RanNo}
	case beanstalk.ExpectedCRLF, beanstalk.BadFormat, beanstalk.UnknownCommand:
		return fdengine.Verdict{Ran: fdengine.RanNo, Conn: fdengine.Cut}
	case beanstalk.InternalError:
		return fdengine.Verdict{Conn: fdengine.Retire}
	}
	return fdengine.Verdict{}
}

// words is a bit set of reply kinds, each identified by its first word, such as INSERTED.
type words uint64

func setOf(ws ...beanstalk.Word) (s words) {
	for _, w := range ws {
		s |= 1 << w
	}
	return s
}

func (s words) has(w beanstalk.Word) bool { return s&(1<<w) != 0 }

// generalErrors holds the error replies that any command can get. It is read-only.
var generalErrors = setOf(beanstalk.OutOfMemory, beanstalk.InternalError, beanstalk.BadFormat,
	beanstalk.UnknownCommand, beanstalk.Draining)

// answer is the reply to a command, and to the `use` before it if there was one.
type answer struct {
	beanstalk.Reply
	use     beanstalk.Word // reply to the `use`; Unknown if no `use` was sent
	invalid string         // why the reply is not valid for its command; empty if it is valid
}

// parseAnswer parses the reply to one command, and to any `use` sent before it. tube is the
// argument of that `use`, or empty if none was sent. The last argument is the set of replies that
// are valid for the command.
func parseAnswer(frames []byte, tube string, can words) (a answer) {
	if tube != "" {
		r, rest, odd := parseFirst(frames, setOf(beanstalk.Using))
		if r.Word == beanstalk.Using && string(r.Name) != tube {
			odd = "USING of another tube"
		}
		a.use, frames = r.Word, rest
		if odd != "" {
			a.invalid = odd
			return a
		}
	}
	var rest []byte
	a.Reply, rest, a.invalid = parseFirst(frames, can)
	if a.invalid == "" && len(rest) > 0 {
		a.invalid = "more than one reply"
	}
	return a
}

// parseFirst parses the first reply in frames. The last argument is the set of replies that are
// valid for the command, besides the errors that any command can get. If the reply is malformed or
// not valid, the last result describes the problem.
func parseFirst(frames []byte, can words) (r beanstalk.Reply, rest []byte, odd string) {
	r, n, err := beanstalk.Parse(frames)
	switch {
	case err != nil:
		odd = err.Error()
	case !(can | generalErrors).has(r.Word):
		odd = r.Word.String()
	}
	return r, frames[n:], odd
}

// verdict tells the engine how to handle the replies to a command and to the `use` sent before it.
// An invalid reply shows that requests and replies are out of sync, so the connection is closed.
// After a refused `use`, the command can still run in the previous tube; if it did, it is never
// retried.
func (a *answer) verdict() fdengine.Verdict {
	if a.invalid != "" {
		return fdengine.Verdict{Conn: fdengine.Cut}
	}
	v := verdictOf(a.Word)
	if !a.use.Refusal() {
		return v
	}
	u := verdictOf(a.use)
	u.Conn = max(u.Conn, v.Conn)
	switch {
	case !a.Word.Refusal():
		return fdengine.Verdict{Conn: u.Conn}
	case v.Ran != fdengine.RanNo:
		u.Ran = fdengine.RanMaybe
	}
	return u
}

// err converts the answer to an error, or returns nil if the command ran as intended. name is the
// command name, tube the argument of its `use`, and id the id of the stored job.
func (a *answer) err(name, tube string, id uint64) error {
	switch {
	case a.invalid != "":
		return &UnexpectedError{Command: name, Reply: a.invalid}
	case a.use.Refusal() && !a.Word.Refusal():
		return &WrongTubeError{Tube: tube, ID: id, Err: refused(a.use)}
	case a.use.Refusal():
		return refused(a.use)
	case a.Word.Refusal():
		return refused(a.Word)
	}
	return nil
}
