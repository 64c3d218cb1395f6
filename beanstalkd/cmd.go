package beanstalkd

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// Cmd is one command other than a put, and the place for its reply. Build it, change its fields if need
// be, give it to a Client, Stream or Consumer, and read the reply when the call has returned or the
// completion runs. It may be sent again then. From submit to completion it belongs to the engine; it
// must not be copied.
type Cmd struct {
	// Class says what may be done with the command when it may have been carried out. A Delete of class
	// Replay that finds nothing when it is sent again is a success; see Replayed.
	Class   carry.Class
	Budget  int           // re-sends that may have been carried out; 0 = the engine's, negative = none
	Timeout time.Duration // settle within that of the submit, or up to 5 ms later; 0 = none

	verb
	name    string
	tube    string // that it names
	request []byte // without the `use` of its tube
	bad     error  // of the arguments
	tubes   *tubes
	encoded int // the length of the last request, with its `use`

	answered bool
	err      error
	number   uint64
	text     []byte // body or name
	replayed bool
}

// Name is the command's name as the protocol spells it.
func (c *Cmd) Name() string { return c.name }

// Spec implements fdengine.Speccer.
func (c *Cmd) Spec() fdengine.Spec {
	s := fdengine.Spec{Class: c.Class, Budget: c.Budget, Timeout: c.Timeout}
	if c.use() != "" {
		s.Frames = 2
	}
	return s
}

// use is the tube of the `use` that goes before the command; empty: none.
func (c *Cmd) use() string {
	if !c.tubed {
		return ""
	}
	return c.tubes.use(c.tube)
}

var errNoVerb = errors.New("beanstalkd: cannot send a zero Cmd")

// AppendRequest implements fdengine.Command. The reply of an earlier use is forgotten.
func (c *Cmd) AppendRequest(dst []byte) ([]byte, error) {
	c.answered, c.err, c.number, c.text, c.replayed = false, nil, 0, c.text[:0], false
	switch {
	case c.name == "":
		return dst, errNoVerb
	case c.bad != nil:
		return dst, c.bad
	}
	out, err := appendUse(dst, c.use())
	if err != nil {
		return dst, err
	}
	c.encoded = len(out) + len(c.request) - len(dst)
	return append(out, c.request...), nil
}

// Preamble implements fdengine.Preambler.
func (c *Cmd) Preamble(request []byte) int { return preamble(request, c.encoded) }

// preamble covers all but the last byte of a command, because `use` affects only its connection. It
// covers nothing of a request that a type which embeds the command has changed.
func preamble(request []byte, encoded int) int {
	if len(request) != encoded {
		return 0
	}
	return len(request) - 1
}

// Verdict implements fdengine.Verdicter.
func (c *Cmd) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	a := takeApart(frames, c.use(), c.can)
	return a.verdict()
}

// DecodeReply implements fdengine.Command. The error is a *ServerError, a *WrongTubeError or an
// *UnexpectedError.
func (c *Cmd) DecodeReply(r fdengine.Reply) error {
	a := takeApart(r.Frame, c.use(), c.can)
	c.answered = true
	c.number = a.Number
	c.text = append(append(c.text[:0], a.Name...), a.Body...)
	c.err = a.err(c.name, c.use(), 0)
	switch {
	case c.name == "delete" && r.Maybe && a.odd == "" && a.Word == beanstalk.NotFound:
		c.err, c.replayed = nil, true // the earlier send has done it
	case c.err != nil:
	case a.Word == beanstalk.TimedOut, a.Word == beanstalk.DeadlineSoon,
		a.Word == beanstalk.Buried && c.name == "release":
		c.err = refused(a.Word)
	}
	return c.err
}

// The methods below read the reply of a completed command. Each returns ErrNoReply when there is
// none, and the error of the reply when it is one.

// Err is the error reply, or ErrNoReply; nil when the command was carried out.
func (c *Cmd) Err() error {
	if !c.answered {
		return ErrNoReply
	}
	return c.err
}

// Replayed says that a Delete found nothing, but an earlier send of it may have deleted the job.
func (c *Cmd) Replayed() bool { return c.replayed }

// Job is the id and body of a job that was peeked at. The body is valid until the Cmd is sent again.
func (c *Cmd) Job() (id uint64, body []byte, err error) {
	if err := c.Err(); err != nil {
		return 0, nil, err
	}
	return c.number, c.text, nil
}

// Count is the number of jobs kicked, or of tubes watched.
func (c *Cmd) Count() (int, error) { return int(c.number), c.Err() }

// Text is the reply's body or name as it came.
func (c *Cmd) Text() (string, error) { return string(c.text), c.Err() }

// Stats is the reply to one of the statistics commands.
func (c *Cmd) Stats() (Stats, error) {
	if err := c.Err(); err != nil {
		return nil, err
	}
	return beanstalk.ParseDict(c.text)
}

// List is the reply to one of the commands that list tubes.
func (c *Cmd) List() ([]string, error) {
	if err := c.Err(); err != nil {
		return nil, err
	}
	return beanstalk.ParseList(c.text)
}

// Stats are names and values, in the server's order. Values are text; times are seconds.
type Stats []beanstalk.Pair

// Text is the value of name; false when there is none.
func (s Stats) Text(name string) (string, bool) {
	for _, p := range s {
		if p.Key == name {
			return p.Value, true
		}
	}
	return "", false
}

// Int is the value of name as a number.
func (s Stats) Int(name string) (int64, error) {
	v, ok := s.Text(name)
	if !ok {
		return 0, fmt.Errorf("beanstalkd: statistics have no %s", name)
	}
	n, err := strconv.ParseInt(v, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("beanstalkd: statistics: %s is %q, not a number", name, v)
	}
	return n, nil
}
