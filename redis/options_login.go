package redis

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/redis/internal/login"
)

// Login is a username and password that expire; see Options.Login. Formatting or logging a Login
// hides the password, unless it is in an unexported field, whose methods package fmt cannot call.
type Login struct {
	Username string // empty: the default user
	Password string `json:"-"`
	// RenewAt is when to ask for the next Login. It must be well before this one expires: the
	// renewal is spread over a tenth of the time for which the Login was used, at most 4 s, and
	// also takes a call of Options.Login and two dials. The zero time means that it does not expire.
	RenewAt time.Time
}

// String returns the user and RenewAt, without the password.
func (l Login) String() string {
	return fmt.Sprintf("login{user %s password *** renew at %s}", cmp.Or(l.Username, "default"), l.RenewAt.Format(time.RFC3339))
}

// Format implements fmt.Formatter. It prints the result of String for every verb.
func (l Login) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(l.String())) }

// LogValue implements slog.LogValuer with the result of String.
func (l Login) LogValue() slog.Value { return slog.StringValue(l.String()) }

// withLogins returns o with the Source that all nodes of its client share, if o has a Login.
func (o Options) withLogins() Options {
	if o.Login == nil || o.logins != nil {
		return o
	}
	fetch, timeout := o.Login, cmp.Or(o.DialTimeout, defaults.DialTimeout)
	if timeout < 0 {
		timeout = math.MaxInt64
	}
	o.logins = login.NewSource(func(ctx context.Context) (string, string, time.Time, error) {
		l, err := fetch(ctx)
		return l.Username, l.Password, l.RenewAt, err
	}, timeout, o.Engine.Logger)
	if shared := o.ofDialer().Logins; shared != nil {
		shared.CompareAndSwap(nil, o.logins)
		o.logins = shared.Load()
	}
	return o
}
