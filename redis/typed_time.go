package redis

import (
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Depending on the command, servers read a zero duration as "delete now" or as "no time limit".
// Durations are therefore rounded up, and a zero is sent only for Forever.

func (c *typedCall) ttl(d time.Duration) *typedCall {
	switch {
	case d <= 0:
		return c.reject("the time to live is " + d.String() + " and must be positive")
	case d == Forever:
		return c.reject("use Persist or HPersist to remove an expiry")
	}
	return c.int(millis(d))
}

func (c *typedCall) ttlOrZero(d time.Duration) *typedCall {
	switch {
	case d <= 0:
		return c.reject("the duration is " + d.String() + " and must be positive, or redis.Forever")
	case d == Forever:
		return c.int(0)
	}
	return c.int(millis(d))
}

func (c *typedCall) px(d time.Duration) *typedCall {
	if d == Forever {
		return c
	}
	return c.str("PX").ttlOrZero(d)
}

func (c *typedCall) pxOrPersist(d time.Duration) *typedCall {
	return c.px(d).flag("PERSIST", d == Forever)
}

// expiry appends the expiry fields of an option struct, of which at most one may be set.
func (c *typedCall) expiry(ttl time.Duration, at time.Time, keep bool) *typedCall {
	switch {
	case ttl != 0 && !at.IsZero(), keep && (ttl != 0 || !at.IsZero()):
		return c.reject("more than one expiry option is set")
	case ttl != 0:
		return c.px(ttl)
	case !at.IsZero():
		return c.str("PXAT").instant(at)
	}
	return c.flag("KEEPTTL", keep)
}

func (c *typedCall) instant(at time.Time) *typedCall {
	ms := at.Add(time.Millisecond - 1).UnixMilli()
	if ms <= 0 || ms/1000 < at.Unix() {
		return c.reject("the expiry time is zero or out of range")
	}
	return c.int(ms)
}

// timeout appends the seconds that a blocking command waits.
func (c *typedCall) timeout(d time.Duration) *typedCall {
	if d <= 0 || d == Forever {
		return c.ttlOrZero(d)
	}
	// Send at least 2 ms: a server that truncates to milliseconds can turn 0.001 s into 0, which
	// means no timeout.
	return c.float(float64(max(millis(d), 2)) / 1000)
}

// block appends the BLOCK option of a stream read.
func (c *typedCall) block(d time.Duration) *typedCall {
	if d > 0 {
		c.str("BLOCK").ttlOrZero(d)
	}
	return c
}

func (c *typedCall) idle(d time.Duration) *typedCall {
	if d < 0 {
		return c.reject("the idle time is negative")
	}
	return c.int(millis(d))
}

func (c *typedCall) idleOption(word string, d time.Duration) *typedCall {
	if d != 0 {
		c.str(word).idle(d)
	}
	return c
}

// The special replies of TTL and related commands.
const (
	ttlNone    = -1
	ttlMissing = -2
)

func fromSeconds(n int64) time.Duration { return lifetime(n, time.Second) }

func fromMillis(n int64) time.Duration { return lifetime(n, time.Millisecond) }

// lifetime converts a TTL reply of n units to a Duration. It returns Forever for a key without an
// expiry, and caps other values just below Forever, at about 292 years.
func lifetime(n int64, unit time.Duration) time.Duration {
	if n == ttlNone {
		return Forever
	}
	return min(time.Duration(n), Forever/unit) * unit
}

func (d *decoder) fromUnix(n int64) time.Time {
	switch {
	case n == ttlNone:
		return time.Time{}
	case d.inSeconds:
		return time.Unix(n, 0)
	}
	return time.UnixMilli(n)
}

func (d *decoder) keyExpiry() int64 {
	n := d.int()
	if n == ttlMissing {
		d.fail(resp.ErrNull)
	}
	return n
}

func (d *decoder) seconds() time.Duration { return fromSeconds(d.keyExpiry()) }

func (d *decoder) millis() time.Duration { return fromMillis(d.keyExpiry()) }

func (d *decoder) instant() time.Time { return d.fromUnix(d.keyExpiry()) }

// elapsed reads a duration in milliseconds. Unlike for a TTL, -1 and -2 have no special meaning.
func (d *decoder) elapsed() time.Duration { return time.Duration(d.int()) * time.Millisecond }

func fieldExpiries[T any](d *decoder, convert func(int64) T) []Optional[T] {
	all := make([]Optional[T], d.array())
	for i := range all {
		if n := d.int(); n != ttlMissing {
			all[i] = Some(convert(n))
		}
	}
	return all
}

func (d *decoder) fieldSeconds() []Optional[time.Duration] { return fieldExpiries(d, fromSeconds) }

func (d *decoder) fieldMillis() []Optional[time.Duration] { return fieldExpiries(d, fromMillis) }

func (d *decoder) fieldInstants() []Optional[time.Time] { return fieldExpiries(d, d.fromUnix) }

// serverTime reads the reply to TIME.
func (d *decoder) serverTime() time.Time {
	d.tuple(2)
	return time.Unix(d.int(), d.int()*int64(time.Microsecond))
}
