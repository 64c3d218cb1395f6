package beanstalkd

import (
	"context"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// tubes holds a client's settings for selecting tubes. Either the handshake selects one tube for
// the whole connection, or every command sends its own `use`. The modes cannot be mixed, because a
// command without a `use` would run in the tube of the previous command. Each Put or Cmd gets a
// pointer to these settings when it is submitted; until then, that pointer is nil.
type tubes struct {
	own   string
	many  bool
	limit int // maximum job size in bytes; negative = not checked
	next  func(ctx context.Context, cmd fdengine.Command) error

	maxOutage time.Duration // Engine.MaxOutage; if positive, it caps the pause after a refused put
}

// gate is the engine's admission hook (fdengine.Options.Gate). It checks the job size and the tube,
// and stores t in the command. It runs on the caller's goroutine before any command is encoded,
// however the command was submitted.
func (t *tubes) gate(ctx context.Context, cmd fdengine.Command) error {
	tube := ""
	switch c := cmd.(type) {
	case *Put:
		if t.limit >= 0 && len(c.Body) > t.limit {
			return fmt.Errorf("%w: it has %d bytes, Options.MaxJobSize is %d (%w)",
				ErrJobTooBig, len(c.Body), t.limit, fdengine.ErrTooLarge)
		}
		c.tubes, tube = t, c.Tube
	case *Cmd:
		if c.usesTube {
			c.tubes, tube = t, c.tube
		}
	}
	if tube != "" && tube != t.own && !t.many {
		return fmt.Errorf("%w: it uses %q, the command names %q; Options.ManyTubes allows both",
			ErrOtherTube, t.own, tube)
	}
	if t.next != nil {
		return t.next(ctx, cmd)
	}
	return nil
}

// use returns the tube to select with a `use` before a command that acts on the given tube, or ""
// if no `use` is needed.
func (t *tubes) use(want string) string {
	switch {
	case t == nil:
		return want
	case !t.many:
		return ""
	case want == "":
		return t.own
	}
	return want
}

// appendUse appends a `use` command to dst, unless tube is empty.
func appendUse(dst []byte, tube string) ([]byte, error) {
	if tube == "" {
		return dst, nil
	}
	return beanstalk.AppendTubeCommand(dst, "use", tube)
}
