package beanstalkd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// DefaultMaxJobSize is the largest job, in bytes, that a server takes unless told otherwise.
const DefaultMaxJobSize = 65535

// Options say which server to talk to, and how. Zero fields take the stated default, negative ones mean
// none where that is stated. Addr is required.
type Options struct {
	Network string // "tcp" (default), "unix"; with a DialFunc anything it understands
	Addr    string // host:port, or the path of a socket

	// Tube is the tube of commands that name none; default "default". It is used for good, in each session.
	Tube string
	// ManyTubes lets a Client's commands name other tubes: each brings a `use` of its own then, in one
	// piece with it, which costs about half the rate. Without it such a command gets ErrOtherTube.
	ManyTubes bool
	// MaxJobSize is checked before a Put is sent, in bytes; default DefaultMaxJobSize, negative = not
	// checked. It should be the server's (max-job-size in its statistics).
	MaxJobSize int

	TLS         *tls.Config // spoken when set; cloned, an empty ServerName is taken from Addr
	DialTimeout time.Duration
	KeepAlive   time.Duration // TCP keepalive; default 15 s, negative = off
	UserTimeout time.Duration // TCP_USER_TIMEOUT (linux only); default 30 s, negative = none
	MaxAge      time.Duration // renews a connection this old, without failing a command; default none
	DialFunc    func(ctx context.Context, network, addr string) (net.Conn, error)

	// Engine tunes queue, window, timeouts, budget and hooks. Its Protocol, Leaser, Ping and OnPush must be
	// left empty.
	Engine fdengine.Options
}

// Validate returns all faults at once, each with value and bound. Faults of Engine are among them.
func (o Options) Validate() error {
	faults := refuse("Engine.", o.Engine, func(field string) bool {
		return !slices.Contains([]string{"Protocol", "Leaser", "Ping", "OnPush"}, field)
	})
	if err := beanstalk.CheckName(o.tube()); err != nil {
		faults = append(faults, fmt.Errorf("beanstalkd: Tube: %w", err))
	}
	if o.MaxJobSize > beanstalk.DefaultBody {
		faults = append(faults, fmt.Errorf("beanstalkd: MaxJobSize is %d, it must be at most %d",
			o.MaxJobSize, beanstalk.DefaultBody))
	}
	po := o.pool(nil)
	return errors.Join(append(faults, po.Validate(), o.engine((*pool.Pool)(nil)).Validate())...)
}

// validateConsumer returns the faults that only a Consumer sees.
func (o Options) validateConsumer(watched []string) error {
	faults := refuse("", o, func(field string) bool {
		return !slices.Contains([]string{"ManyTubes", "MaxJobSize", "MaxAge"}, field)
	})
	faults = append(faults, refuse("Engine.", o.Engine, func(field string) bool {
		return slices.Contains([]string{"ReadTimeout", "PingEvery", "BackoffMin", "BackoffMax", "MaxOutage", "Logger"}, field)
	})...)
	for _, t := range watched {
		if err := beanstalk.CheckName(t); err != nil {
			faults = append(faults, fmt.Errorf("beanstalkd: watched: %w", err))
		}
	}
	return errors.Join(faults...)
}

// refuse returns a fault for each field of options that is set although it would reach nothing.
func refuse(prefix string, options any, reaches func(field string) bool) (faults []error) {
	for f, v := range reflect.ValueOf(options).Fields() {
		if !v.IsZero() && !reaches(f.Name) {
			faults = append(faults, fmt.Errorf("beanstalkd: %s%s is %v, it must be left empty here", prefix, f.Name, v))
		}
	}
	return faults
}

// tube is Tube with its default.
func (o Options) tube() string { return cmp.Or(o.Tube, "default") }

// pool makes the options of the pool: one connection in use, one being replaced. See handshake for
// watched.
func (o Options) pool(watched func() []string) pool.Options {
	return pool.Options{
		Network: o.Network, Addr: o.Addr, DialFunc: o.DialFunc, TLS: o.TLS, DialTimeout: o.DialTimeout,
		KeepAlive: o.KeepAlive, UserTimeout: o.UserTimeout, MaxAge: o.MaxAge, Size: 2,
		Handshake: handshake(o.tube(), watched), Logger: o.Engine.Logger,
	}
}

// tubes is how commands reach their tube.
func (o Options) tubes() *tubes {
	limit := cmp.Or(o.MaxJobSize, DefaultMaxJobSize)
	return &tubes{own: o.tube(), many: o.ManyTubes, limit: limit, next: o.Engine.Gate}
}

// engine makes the options of the engine that leases from l.
func (o Options) engine(l pool.Leaser) fdengine.Options {
	eo := o.Engine
	eo.Gate, eo.Protocol, eo.Leaser = o.tubes().gate, newProtocol, l
	eo.Ping = func() fdengine.Command { return ListTubeUsed() }
	return eo
}
