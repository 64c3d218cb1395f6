package beanstalkd

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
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

	// switched is nil until a command selects a tube other than own. It then replaces these
	// settings for all commands, and makes each send its own `use`.
	switched atomic.Pointer[tubes]
}

// encoding is the part of a Put or Cmd that describes how its request selects a tube.
type encoding struct {
	specHook
	tubes   *tubes
	encoded int // length of the last encoded request, including any `use` command before it
}

type specHook = enginehook.SpecHook

// dropSettings is called after an embedded command has been encoded. If its type has done that itself,
// the request lacks the `use` that the settings call for. It then drops them, and reports true.
func (e *encoding) dropSettings() bool {
	if e.encoded > 0 {
		return false
	}
	e.tubes = nil
	return true
}

// tubeCommand is a Put, a Cmd, or a type that embeds one.
type tubeCommand interface {
	// tubeFields returns the tube that the command selects, or "", and its encoding.
	tubeFields() (string, *encoding)
}

func (p *Put) tubeFields() (string, *encoding) { return p.Tube, &p.encoding }

func (c *Cmd) tubeFields() (string, *encoding) {
	if !c.usesTube {
		return "", &c.encoding
	}
	return c.tube, &c.encoding
}

// gate is the engine's admission hook (fdengine.Options.Gate). It checks the command, and stores the
// settings in it. It runs on the caller's goroutine before any command is encoded, however the
// command was submitted.
func (t *tubes) gate(ctx context.Context, cmd fdengine.Command) error {
	if err := t.check(cmd); err != nil {
		return err
	}

	t.assign(cmd)
	if t.next == nil {
		return nil
	}
	defer t.assign(cmd) // the settings may change while the user's Gate waits
	return t.next(ctx, cmd)
}

// check applies Options.MaxJobSize and Options.ManyTubes. They do not limit a type that embeds a command.
func (t *tubes) check(cmd fdengine.Command) error {
	tube := ""
	switch c := cmd.(type) {
	case *Put:
		if t.limit >= 0 && len(c.Body) > t.limit {
			return fmt.Errorf("%w: it has %d bytes, Options.MaxJobSize is %d (%w)",
				ErrJobTooBig, len(c.Body), t.limit, fdengine.ErrTooLarge)
		}
		tube = c.Tube
	case *Cmd:
		tube, _ = c.tubeFields()
	}

	if t.isOther(tube) && !t.many {
		return fmt.Errorf("%w: it uses %q, the command names %q; Options.ManyTubes allows both",
			ErrOtherTube, t.own, tube)
	}
	return nil
}

// assign stores the current settings in cmd. An embedded command gets none before a switch, so it
// sends a `use` only if it names a tube.
func (t *tubes) assign(cmd fdengine.Command) {
	c, ok := cmd.(tubeCommand)
	if !ok {
		return
	}

	tube, e := c.tubeFields()
	if t.isOther(tube) && t.switched.Load() == nil {
		t.switched.Store(&tubes{own: t.own, many: true, maxOutage: t.maxOutage})
	}

	*e = encoding{tubes: t.switched.Load()}
	switch cmd.(type) {
	case *Put, *Cmd:
		e.tubes = cmp.Or(e.tubes, t)
	default:
		if e.tubes != nil {
			e.specHook = enginehook.NewSpecHook(e.dropSettings)
		}
	}
}

func (t *tubes) isOther(tube string) bool { return tube != "" && tube != t.own }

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
