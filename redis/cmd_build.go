package redis

import (
	"fmt"
	"time"
)

// Text is what values may be; numbers go out as decimal text.
type Text interface {
	string | []byte | int | int64 | float64
}

// put adds a value without boxing.
func put[T Text](c *Cmd, v T) *Cmd {
	switch v := any(v).(type) {
	case string:
		return c.Arg(v)
	case []byte:
		return c.ArgBytes(v)
	case int:
		return c.ArgInt(int64(v))
	case int64:
		return c.ArgInt(v)
	case float64:
		return c.ArgFloat(v)
	}
	return c
}

func putAll[T Text](c *Cmd, vs []T) *Cmd {
	for _, v := range vs {
		put(c, v)
	}
	return c
}

// Ping answers PONG.
func Ping() *Cmd { return Build("PING") }

// Echo answers its message.
func Echo[T Text](message T) *Cmd { return put(Build("ECHO"), message) }

// Get reads a string value; Nil when there is none.
func Get(key string) *Cmd { return Build("GET").Arg(key) }

// Set stores a value. Options are added with Arg and ArgInt, such as Arg("KEEPTTL"); other options
// than the expiry make it NoRetry. One that writes nothing, for its NX or XX, ends with Nil.
func Set[T Text](key string, value T) *Cmd { return put(Build("SET").Arg(key), value) }

// SetEX stores a value that expires after ttl, to the millisecond, rounded up.
func SetEX[T Text](key string, value T, ttl time.Duration) *Cmd {
	c := Set(key, value).Arg("PX").ArgInt(millis(ttl))
	if ttl <= 0 {
		c.args.Refuse(fmt.Errorf("redis: a time to live of %v, it must be above 0; Set stores without one", ttl))
	}
	return c
}

// SetNX builds a SET with NX, which expires after ttl, or never if ttl is 0. Do returns Nil if the
// key exists. NoRetry.
//
// Deprecated: Use [Client.SetNX], which takes [Forever] instead of 0. For a Cmd, add Arg("NX") to
// [Set] or [SetEX].
func SetNX[T Text](key string, value T, ttl time.Duration) *Cmd {
	if ttl == 0 {
		return Set(key, value).Arg("NX")
	}
	return SetEX(key, value, ttl).Arg("NX")
}

// Incr adds one and answers the sum. NoRetry.
func Incr(key string) *Cmd { return Build("INCR").Arg(key) }

// IncrBy adds n and answers the sum. NoRetry.
func IncrBy(key string, n int64) *Cmd { return Build("INCRBY").Arg(key).ArgInt(n) }

// Del removes keys and answers how many there were. NoRetry: a second run answers another number.
func Del(keys ...string) *Cmd { return putAll(Build("DEL"), keys) }

// Exists answers how many of the keys exist.
func Exists(keys ...string) *Cmd { return putAll(Build("EXISTS"), keys) }

// Expire builds a PEXPIRE with d rounded up to a millisecond. A d of 0 or less deletes the key.
// NoRetry.
//
// Deprecated: Use [Client.Expire], which rejects such a duration. For a Cmd, use [NewCmd].
func Expire(key string, d time.Duration) *Cmd {
	return Build("PEXPIRE").Arg(key).ArgInt(millis(d))
}

// millis rounds up.
func millis(d time.Duration) int64 {
	ms := d.Milliseconds()
	if d%time.Millisecond > 0 {
		ms++
	}
	return ms
}

// LPush puts values before the head of a list and answers its length. NoRetry.
func LPush[T Text](key string, values ...T) *Cmd { return putAll(Build("LPUSH").Arg(key), values) }

// RPush appends values to a list and answers its length. NoRetry.
func RPush[T Text](key string, values ...T) *Cmd { return putAll(Build("RPUSH").Arg(key), values) }

// HSet sets fields of a hash, given as Cmd.Fields takes them, and answers how many are new.
// NoRetry, because a second run answers another number.
func HSet(key string, fieldsAndValues ...any) *Cmd {
	return Build("HSET").Arg(key).Fields(fieldsAndValues...)
}

// HGet reads a field of a hash; Nil when there is none.
func HGet(key, field string) *Cmd { return Build("HGET").Arg(key).Arg(field) }

// HGetAll reads a whole hash; see Cmd.StringMap and Struct.
func HGetAll(key string) *Cmd { return Build("HGETALL").Arg(key) }

// SAdd adds members to a set and answers how many are new. NoRetry: a second run answers another.
func SAdd[T Text](key string, members ...T) *Cmd { return putAll(Build("SADD").Arg(key), members) }

// XAdd appends an entry to a stream under id, "*" to let the server choose it, and answers the id.
// The entry is given as Cmd.Fields takes it. NoRetry: with a chosen id a second run is refused,
// with "*" it appends twice.
func XAdd(stream, id string, fieldsAndValues ...any) *Cmd {
	return Build("XADD").Arg(stream).Arg(id).Fields(fieldsAndValues...)
}

// Publish sends a message to the subscribers of a channel and answers how many there are. NoRetry.
func Publish[T Text](channel string, message T) *Cmd {
	return put(Build("PUBLISH").Arg(channel), message)
}

// XRange reads the entries of a stream from one id to another, both included; "-" is before all ids
// and "+" behind them. Arg("COUNT").ArgInt(n) limits it. See Cmd.Entries.
func XRange(stream, from, to string) *Cmd { return Build("XRANGE").Arg(stream).Arg(from).Arg(to) }

// XRevRange is XRange backwards: from is the higher id.
func XRevRange(stream, from, to string) *Cmd {
	return Build("XREVRANGE").Arg(stream).Arg(from).Arg(to)
}

// XRead reads up to count entries of a stream with higher ids than after. With a block above 0 it
// waits so long for one, to the millisecond, and is a command for Client.Blocking. See
// Cmd.StreamEntries. For several streams use NewCmd.
func XRead(stream, after string, count int, block time.Duration) *Cmd {
	return Build("XREAD").readFrom(stream, after, count, block)
}

// XReadGroup is XRead for a consumer of a group. After ">" come entries that no consumer was given
// yet, after an id those that this one was given and has not acknowledged. NoRetry.
func XReadGroup(group, consumer, stream, after string, count int, block time.Duration) *Cmd {
	return Build("XREADGROUP").Arg("GROUP").Arg(group).Arg(consumer).readFrom(stream, after, count, block)
}

func (c *Cmd) readFrom(stream, after string, count int, block time.Duration) *Cmd {
	c.Arg("COUNT").ArgInt(int64(count))
	if block > 0 {
		c.Arg("BLOCK").ArgInt(max(block.Milliseconds(), 1)) // 0 is for ever
	}
	return c.Arg("STREAMS").Arg(stream).Arg(after)
}

// XAck ends the work on entries and answers how many of them were pending. NoRetry, because a second
// run answers another number; it does no harm.
func XAck(stream, group string, ids ...string) *Cmd {
	return putAll(Build("XACK").Arg(stream).Arg(group), ids)
}

// XClaim transfers to a consumer those of the entries that have been idle for at least the given
// time, to the millisecond. See Cmd.Entries. NoRetry.
func XClaim(stream, group, consumer string, idle time.Duration, ids ...string) *Cmd {
	return putAll(Build("XCLAIM").Arg(stream).Arg(group).Arg(consumer).ArgInt(idle.Milliseconds()), ids)
}

// XAutoClaim is XClaim for the pending entries from an id on. See Cmd.Claimed. NoRetry.
func XAutoClaim(stream, group, consumer string, idle time.Duration, from string) *Cmd {
	return Build("XAUTOCLAIM").Arg(stream).Arg(group).Arg(consumer).ArgInt(idle.Milliseconds()).Arg(from)
}
