package redis

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// peer is what earlier handshakes have learned about who answers: a server, or a proxy that knows
// a part of the commands and may hang up at the others. All dials of a client share it.
type peer struct {
	rotates bool // user and password are asked for at each dial; constant
	known   atomic.Pointer[traits]

	logger     *pool.Logger
	downgrades atomic.Uint64
	missing    atomic.Pointer[string] // traits.missing of the last successful handshake
	proven     atomic.Bool            // the server has answered CLIENT ID

	// Both are set before the first dial, or never: then the handshake is never bare.
	probe     func(context.Context) bool // reports whether a full handshake succeeds on a new connection
	bareInUse chan struct{}              // wakes Client.recheckBare

	commands command.Catalog // descriptions of commands that the table lacks
}

// traits do not change once they are stored.
type traits struct {
	refused   []string  // steps that can be left out, and are
	doubt     bool      // the last handshake ended without an answer
	bare      bool      // it hung up after it had answered all that the options need: it gets no more than that
	unwelcome time.Time // since when each handshake was refused for good; zero: the last one was not

	refusedAt   time.Time // when the first of refused was added
	killDenied  bool      // the last CLIENT KILL was not permitted
	hangUps     int       // consecutive handshakes that broke off after the basic commands
	firstHangUp time.Time // of those
	confirmed   bool      // peer.confirm has checked bare
}

// refusalsLast is how long a refused step is left out. Rights change, and servers are upgraded.
const refusalsLast = time.Minute

// newPeer is the one for all dials of a client with the options that its user gave.
func (o Options) newPeer() *peer {
	return &peer{rotates: o.Credentials != nil, logger: o.Engine.Logger}
}

func (p *peer) load() traits {
	if t := p.known.Load(); t != nil {
		return *t
	}
	return traits{}
}

// rotation is how long credentials that are asked for may lag behind the server.
const rotation = 2 * time.Second

// believe returns err, with which a handshake ended. A refusal for good is none at first where the
// next dial asks for credentials again.
func (p *peer) believe(err error, known *traits) error {
	switch {
	case !p.rotates:
	case !pool.IsPermanent(err):
		known.unwelcome = time.Time{}
	case known.unwelcome.IsZero():
		known.unwelcome = time.Now()
		fallthrough
	case time.Since(known.unwelcome) < rotation:
		return errors.Unwrap(err)
	}
	return err
}

// exchange leaves out what was refused before, and notes what is refused now.
func (t *traits) exchange(w *respConn, steps []step) error {
	steps = slices.DeleteFunc(steps, func(s step) bool { return s.spare && s.denied == nil && slices.Contains(t.refused, s.name) })
	err := w.exchange(steps)
	for _, s := range steps {
		if s.refused {
			if len(t.refused) == 0 {
				t.refusedAt = time.Now()
			}
			t.refused = append(slices.Clip(t.refused), s.name)
		}
	}
	return err
}
