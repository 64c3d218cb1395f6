package redis

import (
	"fmt"
	"time"
)

// Text is the set of types that the command builders accept as values. Numbers are sent as decimal
// text.
type Text interface {
	string | []byte | int | int64 | float64
}

// put adds v to c as an argument without boxing it.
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

// Ping builds a PING, whose reply is PONG.
func Ping() *Cmd { return Build("PING") }

// Echo builds an ECHO, whose reply is message.
func Echo[T Text](message T) *Cmd { return put(Build("ECHO"), message) }

// Get builds a GET. Reading its reply returns Nil if the key does not exist.
func Get(key string) *Cmd { return Build("GET").Arg(key) }

// Set builds a SET. Add options with Arg and ArgInt, such as Arg("KEEPTTL"). Any option other than
// an expiry changes its class to NoRetry. If NX or XX prevents the write, the command returns Nil.
func Set[T Text](key string, value T) *Cmd { return put(Build("SET").Arg(key), value) }

// SetEX builds a SET whose key expires after ttl, rounded up to a millisecond.
func SetEX[T Text](key string, value T, ttl time.Duration) *Cmd {
	c := Set(key, value).Arg("PX").ArgInt(millis(ttl))
	if ttl <= 0 {
		c.args.Refuse(fmt.Errorf("redis: a time to live of %v, it must be above 0; Set stores without one", ttl))
	}
	return c
}

// SetNX builds a SET with NX, which expires after ttl, or never if ttl is 0. Do returns Nil if the
// key exists. Its class is NoRetry.
//
// Deprecated: Use [Client.SetNX], which takes [Forever] instead of 0. For a Cmd, add Arg("NX") to
// [Set] or [SetEX].
func SetNX[T Text](key string, value T, ttl time.Duration) *Cmd {
	if ttl == 0 {
		return Set(key, value).Arg("NX")
	}
	return SetEX(key, value, ttl).Arg("NX")
}

// Incr builds an INCR, whose reply is the new value. Its class is NoRetry.
func Incr(key string) *Cmd { return Build("INCR").Arg(key) }

// IncrBy builds an INCRBY, whose reply is the new value. Its class is NoRetry.
func IncrBy(key string, n int64) *Cmd { return Build("INCRBY").Arg(key).ArgInt(n) }

// Del builds a DEL, whose reply is the number of keys removed. Its class is NoRetry, because a
// second run would return a different count.
func Del(keys ...string) *Cmd { return putAll(Build("DEL"), keys) }

// Exists builds an EXISTS, whose reply is the number of the given keys that exist.
func Exists(keys ...string) *Cmd { return putAll(Build("EXISTS"), keys) }

// Expire builds a PEXPIRE with d rounded up to a millisecond. A d of 0 or less deletes the key. Its
// class is NoRetry.
//
// Deprecated: Use [Client.Expire], which rejects such a duration. For a Cmd, use [NewCmd].
func Expire(key string, d time.Duration) *Cmd {
	return Build("PEXPIRE").Arg(key).ArgInt(millis(d))
}

// millis converts d to milliseconds, rounded up.
func millis(d time.Duration) int64 {
	ms := d.Milliseconds()
	if d%time.Millisecond > 0 {
		ms++
	}
	return ms
}

// LPush builds an LPUSH, which prepends values to a list and returns its length. Its class is
// NoRetry.
func LPush[T Text](key string, values ...T) *Cmd { return putAll(Build("LPUSH").Arg(key), values) }

// RPush builds an RPUSH, which appends values to a list and returns its length. Its class is
// NoRetry.
func RPush[T Text](key string, values ...T) *Cmd { return putAll(Build("RPUSH").Arg(key), values) }

// HSet builds an HSET, whose reply is the number of new fields. It accepts the same arguments as
// Cmd.Fields. Its class is NoRetry, because a second run would return a different count.
func HSet(key string, fieldsAndValues ...any) *Cmd {
	return Build("HSET").Arg(key).Fields(fieldsAndValues...)
}

// HGet builds an HGET. Reading its reply returns Nil if the field does not exist.
func HGet(key, field string) *Cmd { return Build("HGET").Arg(key).Arg(field) }

// HGetAll builds an HGETALL. Read its reply with Cmd.StringMap or Struct.
func HGetAll(key string) *Cmd { return Build("HGETALL").Arg(key) }

// SAdd builds an SADD, whose reply is the number of new members. Its class is NoRetry, because a
// second run would return a different count.
func SAdd[T Text](key string, members ...T) *Cmd { return putAll(Build("SADD").Arg(key), members) }

// XAdd builds an XADD, which appends an entry to a stream and returns its id. Pass "*" as id to let
// the server choose it. The entry's fields are given as for Cmd.Fields. The class is NoRetry: a
// second run is refused with an explicit id, and appends a duplicate with "*".
func XAdd(stream, id string, fieldsAndValues ...any) *Cmd {
	return Build("XADD").Arg(stream).Arg(id).Fields(fieldsAndValues...)
}

// Publish builds a PUBLISH, whose reply is the number of subscribers that received the message. Its
// class is NoRetry.
func Publish[T Text](channel string, message T) *Cmd {
	return put(Build("PUBLISH").Arg(channel), message)
}

// XRange builds an XRANGE for the entries between two ids, inclusive. "-" and "+" stand for the
// lowest and highest id. Add Arg("COUNT").ArgInt(n) to limit the number of entries. Read the reply
// with Cmd.Entries.
func XRange(stream, from, to string) *Cmd { return Build("XRANGE").Arg(stream).Arg(from).Arg(to) }

// XRevRange is like XRange in reverse order, so from is the higher id.
func XRevRange(stream, from, to string) *Cmd {
	return Build("XREVRANGE").Arg(stream).Arg(from).Arg(to)
}

// XRead builds an XREAD for up to count entries whose ids are higher than after. If block is
// positive, the server waits that long for an entry, in whole milliseconds, and the command must be
// run with Client.Blocking. Read the reply with Cmd.StreamEntries. For several streams, use NewCmd.
func XRead(stream, after string, count int, block time.Duration) *Cmd {
	return Build("XREAD").readFrom(stream, after, count, block)
}

// XReadGroup is like XRead for a consumer in a group. If after is ">", it reads entries that were
// never delivered to the group. If after is an id, it reads this consumer's unacknowledged entries
// after that id. Its class is NoRetry.
func XReadGroup(group, consumer, stream, after string, count int, block time.Duration) *Cmd {
	return Build("XREADGROUP").Arg("GROUP").Arg(group).Arg(consumer).readFrom(stream, after, count, block)
}

func (c *Cmd) readFrom(stream, after string, count int, block time.Duration) *Cmd {
	c.Arg("COUNT").ArgInt(int64(count))
	if block > 0 {
		c.Arg("BLOCK").ArgInt(max(block.Milliseconds(), 1)) // BLOCK 0 would wait forever
	}
	return c.Arg("STREAMS").Arg(stream).Arg(after)
}

// XAck builds an XACK, which acknowledges entries and returns how many of them were pending. Its
// class is NoRetry, because a second run, although harmless, would return a different count.
func XAck(stream, group string, ids ...string) *Cmd {
	return putAll(Build("XACK").Arg(stream).Arg(group), ids)
}

// XClaim builds an XCLAIM, which transfers the given entries to consumer if they have been idle for
// at least idle, in whole milliseconds. Read the reply with Cmd.Entries. Its class is NoRetry.
func XClaim(stream, group, consumer string, idle time.Duration, ids ...string) *Cmd {
	return putAll(Build("XCLAIM").Arg(stream).Arg(group).Arg(consumer).ArgInt(idle.Milliseconds()), ids)
}

// XAutoClaim is like XClaim for the pending entries starting at the id from. Read the reply with
// Cmd.Claimed. Its class is NoRetry.
func XAutoClaim(stream, group, consumer string, idle time.Duration, from string) *Cmd {
	return Build("XAUTOCLAIM").Arg(stream).Arg(group).Arg(consumer).ArgInt(idle.Milliseconds()).Arg(from)
}
