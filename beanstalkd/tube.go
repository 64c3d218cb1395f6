package beanstalkd

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/panics"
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
	// settings, and from then on every command has a `use` before it.
	switched atomic.Pointer[tubes]
}

// selection is the part of a Put or Cmd that says how the current submission selects its tube.
type selection struct {
	tubes      *tubes // nil for an embedded command, which sends a `use` only if it names a tube
	prefixHook        // the `use` that the engine sends before any other embedded command
	encoded    int    // length of the encoded request, with its own `use`; 0 if an embedding type has encoded it
}

type prefixHook = enginehook.PrefixHook

// tubeCommand is a Put, a Cmd, or a type that embeds one.
type tubeCommand interface {
	// tubeFields returns the tube that the command names, or "". The selection is nil if the
	// command does not depend on the connection's tube.
	tubeFields() (string, *selection)
}

func (p *Put) tubeFields() (string, *selection) { return p.Tube, &p.selection }

func (c *Cmd) tubeFields() (string, *selection) {
	if !c.usesTube {
		return "", nil
	}
	return c.tube, &c.selection
}

// tubeFieldsOf returns the tubeFields of cmd. It has none if it embeds no command, or a nil one.
func tubeFieldsOf(cmd fdengine.Command) (tube string, s *selection) {
	if c, ok := cmd.(tubeCommand); ok {
		_ = panics.Catch("tubeFields", func() error { // only an embedded nil pointer panics
			tube, s = c.tubeFields()
			return nil
		})
	}
	return tube, s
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

// assign tells cmd how to select its tube. The request of an embedded command stays as it is, because
// its type may have a Spec, an encoder or a decoder of its own.
func (t *tubes) assign(cmd fdengine.Command) {
	tube, s := tubeFieldsOf(cmd)
	if s == nil {
		return
	}

	if t.isOther(tube) && t.switched.Load() == nil {
		t.switched.Store(&tubes{own: t.own, many: true, maxOutage: t.maxOutage})
	}
	switched := t.switched.Load()

	*s = selection{}
	switch cmd.(type) {
	case *Put, *Cmd:
		s.tubes = cmp.Or(switched, t)
	default:
		if switched != nil && tube == "" {
			use, _ := appendUse(nil, t.own) // Options.Validate has checked the name
			s.prefixHook = enginehook.NewPrefixHook(use)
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
