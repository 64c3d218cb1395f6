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

// DefaultMaxJobSize is the largest job, in bytes, that a server accepts by default.
const DefaultMaxJobSize = 65535

// Options configures a Client or Consumer. Addr is required. A zero field selects the stated
// default, and a negative value disables a setting where that is stated.
type Options struct {
	Network string // "tcp" (default), "unix", or any network that DialFunc supports
	Addr    string // host:port, or the path of a socket

	// Tube is the tube for commands that name none; default "default". Each connection selects it
	// during the handshake.
	Tube string
	// ManyTubes lets a Client's commands name tubes other than Tube. Each command that acts on a
	// tube is then sent together with its own `use`, which about halves the throughput. Without
	// ManyTubes, a command for another tube fails with ErrOtherTube. With it, a Put or Cmd that
	// another type embeds must name its tube.
	ManyTubes bool
	// MaxJobSize is the largest body, in bytes, that a Put may send. The default is
	// DefaultMaxJobSize, and a negative value disables the check. It should equal max-job-size in
	// the server's statistics.
	MaxJobSize int

	TLS         *tls.Config // enables TLS; it is cloned, and an empty ServerName is taken from Addr
	DialTimeout time.Duration
	KeepAlive   time.Duration // TCP keepalive; default 15 s, negative = off
	UserTimeout time.Duration // TCP_USER_TIMEOUT (linux only); default 30 s, negative = none
	MaxAge      time.Duration // connections this old are replaced without failing a command; default none
	// DialFunc opens connections. See [pool.Options.DialFunc] before you wrap a socket.
	DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

	// Engine sets the engine's queue size, in-flight window, timeouts, retry budget and hooks. Its
	// Protocol, Leaser, Ping and OnPush fields must be left empty.
	Engine fdengine.Options
}

// Validate returns one joined error for all invalid options, including those in Engine. Each
// message gives the value and its allowed range.
func (o Options) Validate() error {
	faults := rejectUnused("Engine.", o.Engine, func(field string) bool {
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

// validateConsumer checks the additional restrictions on the options and watched tubes of a
// Consumer.
func (o Options) validateConsumer(watched []string) error {
	faults := rejectUnused("", o, func(field string) bool {
		return !slices.Contains([]string{"ManyTubes", "MaxJobSize", "MaxAge"}, field)
	})
	faults = append(faults, rejectUnused("Engine.", o.Engine, func(field string) bool {
		return slices.Contains([]string{"ReadTimeout", "PingEvery", "BackoffMin", "BackoffMax", "MaxOutage", "Logger"}, field)
	})...)
	for _, t := range watched {
		if err := beanstalk.CheckName(t); err != nil {
			faults = append(faults, fmt.Errorf("beanstalkd: watched: %w", err))
		}
	}
	return errors.Join(faults...)
}

// rejectUnused returns an error for each field of the options struct that is set but would have no
// effect. The function in the last argument reports whether a field, given by name, has an effect.
func rejectUnused(prefix string, options any, reaches func(field string) bool) (faults []error) {
	for f, v := range reflect.ValueOf(options).Fields() {
		if !v.IsZero() && !reaches(f.Name) {
			faults = append(faults, fmt.Errorf("beanstalkd: %s%s is %v, it must be left empty here", prefix, f.Name, v))
		}
	}
	return faults
}

// tube returns o.Tube, or "default" if that is empty.
func (o Options) tube() string { return cmp.Or(o.Tube, "default") }

// pool returns the pool options. The pool has room for one connection in use and one being
// replaced. The watched function, if not nil, returns the tubes that each new connection must
// watch.
func (o Options) pool(watched func() []string) pool.Options {
	return pool.Options{
		Network: o.Network, Addr: o.Addr, DialFunc: o.DialFunc, TLS: o.TLS, DialTimeout: o.DialTimeout,
		KeepAlive: o.KeepAlive, UserTimeout: o.UserTimeout, MaxAge: o.MaxAge, Size: 2,
		Handshake: handshake(o.tube(), watched), Logger: o.Engine.Logger,
	}
}

// tubes returns the tube selection settings and the limits of a put.
func (o Options) tubes() *tubes {
	limit := cmp.Or(o.MaxJobSize, DefaultMaxJobSize)
	return &tubes{own: o.tube(), many: o.ManyTubes, limit: limit, next: o.Engine.Gate, maxOutage: o.Engine.MaxOutage}
}

// engine returns the options for an engine that leases its connections from l.
func (o Options) engine(l pool.Leaser) fdengine.Options {
	eo := o.Engine
	eo.Gate = o.tubes().gate
	eo.Protocol = newProtocol
	eo.Leaser = l
	eo.AllowCallerIO = false // the client cannot promise that for its users' commands
	eo.Ping = func() fdengine.Command { return ListTubeUsed() }
	return eo
}
