package scripted

import (
	"cmp"
	"errors"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Cmd is an fdengine.Command that sends VERB TOKEN ARGS... and records the reply, normally the
// token. Its fields are deliberately unsynchronized, so that the race detector catches an engine
// that uses a command after releasing it.
type Cmd struct {
	Verb   string     // default ECHO
	Token  string     // the server counts executions of this string and replies with it
	Args   []string   // arguments after the token
	Prefix [][]string // extra requests sent before the main one, as part of this command; set Traits.Frames and Traits.Skip to match
	Traits fdengine.Spec

	// Injected errors and panics.
	EncodeErr   error
	EncodePanic any
	DecodeErr   error // returned by DecodeReply after it recorded the reply
	DecodePanic any
	OnDecode    func(r fdengine.Reply) // called at the start of DecodeReply; may block

	// Recorded by AppendRequest and DecodeReply.
	Encodes int
	Decodes int
	Reply   string // the text of a string or number reply, or the raw bytes of any other reply
	Nil     bool   // the reply was a null
	Raw     string // all bytes of the reply's frames
	Sends   int    // copied from fdengine.Reply.Sends
	Maybe   bool   // copied from fdengine.Reply.Maybe
}

var (
	_ fdengine.Command   = (*Cmd)(nil)
	_ fdengine.Speccer   = (*Cmd)(nil)
	_ fdengine.Verdicter = (*JudgingCmd)(nil)
)

// Echo returns a Cmd for token that has class NoRetry and expects one reply.
func Echo(token string) *Cmd { return &Cmd{Token: token} }

// ReplayEcho is like Echo, but the command may be replayed within the engine's retry budget.
func ReplayEcho(token string) *Cmd {
	return &Cmd{Token: token, Traits: fdengine.Spec{Class: carry.Replay}}
}

// Ping returns a PING command. It can be used as fdengine.Options.Ping.
func Ping() fdengine.Command { return &words{"PING"} }

// Name returns the command's verb.
func (c *Cmd) Name() string { return cmp.Or(c.Verb, "ECHO") }

func (c *Cmd) Spec() fdengine.Spec { return c.Traits }

func (c *Cmd) AppendRequest(dst []byte) ([]byte, error) {
	c.Encodes++
	if c.EncodePanic != nil {
		panic(c.EncodePanic)
	}
	if c.EncodeErr != nil {
		return nil, c.EncodeErr
	}
	for _, p := range c.Prefix {
		dst = AppendRequest(dst, p...)
	}
	return AppendRequest(dst, append([]string{c.Name(), c.Token}, c.Args...)...), nil
}

// DecodeReply records the reply. An error line becomes a *ServerError.
func (c *Cmd) DecodeReply(r fdengine.Reply) error {
	c.Decodes++
	if c.OnDecode != nil {
		c.OnDecode(r)
	}
	if c.DecodePanic != nil {
		panic(c.DecodePanic)
	}
	c.Sends = r.Sends
	c.Maybe = r.Maybe
	c.Raw = string(r.Frame)
	var err error
	c.Reply, c.Nil, err = decode(r.Frame)
	if c.DecodeErr != nil {
		return c.DecodeErr
	}
	return err
}

// JudgingCmd is a Cmd that implements fdengine.Verdicter by calling Judge.
type JudgingCmd struct {
	Cmd
	Judge func(frames []byte, maybe bool) fdengine.Verdict
}

func (c *JudgingCmd) Verdict(frames []byte, maybe bool) fdengine.Verdict {
	return c.Judge(frames, maybe)
}

// ServerError is an error line of the server, without '-' and CRLF.
type ServerError struct{ Line string }

func (e *ServerError) Error() string { return e.Line }

// Fate returns carry.Answered, because the error is a reply from the server.
func (e *ServerError) Fate() carry.Fate { return carry.Answered }

// words is a minimal command that sends its elements as one request.
type words []string

func (w *words) AppendRequest(dst []byte) ([]byte, error) { return AppendRequest(dst, *w...), nil }

func (w *words) DecodeReply(r fdengine.Reply) error {
	_, _, err := decode(r.Frame)
	return err
}

// decode parses a scalar reply. Aggregates and multiple frames are returned as raw text.
func decode(raw []byte) (text string, null bool, err error) {
	r := resp.NewReader(raw)
	if r.Null() {
		return "", true, nil
	}
	b, err := r.Bytes()
	var refusal resp.Error
	switch {
	case r.More(), err != nil && !errors.As(err, &refusal):
		return string(raw), false, nil
	case err != nil:
		return "", false, &ServerError{Line: string(refusal)}
	}
	return string(b), false, nil
}
