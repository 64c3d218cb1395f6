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
func Ping() *Cmd { return opPING.of() }

var opPING = newOpcode("PING")

// Echo builds an ECHO, whose reply is message.
func Echo[T Text](message T) *Cmd { return put(opECHO.build(roomForValues(message)), message).built() }

// Get builds a GET. Reading its reply returns Nil if the key does not exist.
func Get(key string) *Cmd { return opGET.of(key) }

// Set builds a SET. Add options with Arg and ArgInt, such as Arg("KEEPTTL"). Any option other than
// an expiry changes its class to NoRetry. If NX or XX prevents the write, the command returns Nil.
func Set[T Text](key string, value T) *Cmd { return withValues(opSET, key, value) }

// SetEX builds a SET whose key expires after ttl, rounded up to a millisecond.
func SetEX[T Text](key string, value T, ttl time.Duration) *Cmd {
	c := put(opSET.build(roomForValues(value).plus(2), key), value).Arg("PX").ArgInt(millis(ttl)).built()
	if ttl <= 0 {
		c.args.Refuse(fmt.Errorf("redis: a time to live of %v, it must be above 0; Set stores without one", ttl))
	}
	return c
}

// Incr builds an INCR, whose reply is the new value. Its class is NoRetry.
func Incr(key string) *Cmd { return opINCR.of(key) }

// IncrBy builds an INCRBY, whose reply is the new value. Its class is NoRetry.
func IncrBy(key string, n int64) *Cmd { return withValues(opINCRBY, key, n) }

// Del builds a DEL, whose reply is the number of keys removed. Its class is NoRetry, because a
// second run would return a different count.
func Del(keys ...string) *Cmd { return opDEL.of(keys...) }

// Exists builds an EXISTS, whose reply is the number of the given keys that exist.
func Exists(keys ...string) *Cmd { return opEXISTS.of(keys...) }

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
func LPush[T Text](key string, values ...T) *Cmd { return withValues(opLPUSH, key, values...) }

// RPush builds an RPUSH, which appends values to a list and returns its length. Its class is
// NoRetry.
func RPush[T Text](key string, values ...T) *Cmd { return withValues(opRPUSH, key, values...) }

// HSet builds an HSET, whose reply is the number of new fields. It accepts the same arguments as
// Cmd.Fields. Its class is NoRetry, because a second run would return a different count.
func HSet(key string, fieldsAndValues ...any) *Cmd {
	return opHSET.build(roomForValues(fieldsAndValues...), key).Fields(fieldsAndValues...).built()
}

// HGet builds an HGET. Reading its reply returns Nil if the field does not exist.
func HGet(key, field string) *Cmd { return opHGET.of(key, field) }

// HGetAll builds an HGETALL. Read its reply with Cmd.StringMap or Struct.
func HGetAll(key string) *Cmd { return opHGETALL.of(key) }

// SAdd builds an SADD, whose reply is the number of new members. Its class is NoRetry, because a
// second run would return a different count.
func SAdd[T Text](key string, members ...T) *Cmd { return withValues(opSADD, key, members...) }

// XAdd builds an XADD, which appends an entry to a stream and returns its id. Pass "*" as id to let
// the server choose it. The entry's fields are given as for Cmd.Fields. The class is NoRetry: a
// second run is refused with an explicit id, and appends a duplicate with "*".
func XAdd(stream, id string, fieldsAndValues ...any) *Cmd {
	return opXADD.build(roomForValues(fieldsAndValues...), stream, id).Fields(fieldsAndValues...).built()
}

// Publish builds a PUBLISH, whose reply is the number of subscribers that received the message. Its
// class is NoRetry.
func Publish[T Text](channel string, message T) *Cmd {
	return withValues(opPUBLISH, channel, message)
}

// XRange builds an XRANGE for the entries between two ids, inclusive. "-" and "+" stand for the
// lowest and highest id. Add Arg("COUNT").ArgInt(n) to limit the number of entries. Read the reply
// with Cmd.Entries.
func XRange(stream, from, to string) *Cmd { return opXRANGE.of(stream, from, to) }

// XRevRange is like XRange in reverse order, so from is the higher id.
func XRevRange(stream, from, to string) *Cmd {
	return opXREVRANGE.of(stream, from, to)
}

// XRead builds an XREAD for up to count entries whose ids are higher than after. If block is
// positive, the server waits that long for an entry, in whole milliseconds, and the command must be
// run with Client.Blocking. Read the reply with Cmd.StreamEntries. For several streams, use NewCmd.
func XRead(stream, after string, count int, block time.Duration) *Cmd {
	return opXREAD.readFrom(stream, after, count, block)
}

// XReadGroup is like XRead for a consumer in a group. If after is ">", it reads entries that were
// never delivered to the group. If after is an id, it reads this consumer's unacknowledged entries
// after that id. Its class is NoRetry.
func XReadGroup(group, consumer, stream, after string, count int, block time.Duration) *Cmd {
	return opXREADGROUP.readFrom(stream, after, count, block, "GROUP", group, consumer)
}

func (op *opcode) readFrom(stream, after string, count int, block time.Duration, leading ...string) *Cmd {
	last := []string{"STREAMS", stream, after}
	c := op.build(roomForTexts(last).plus(3), leading...).Arg("COUNT").ArgInt(int64(count))
	if block > 0 {
		c.Arg("BLOCK").ArgInt(max(block.Milliseconds(), 1)) // BLOCK 0 would wait forever
	}
	return c.texts(last).built()
}

// XAck builds an XACK, which acknowledges entries and returns how many of them were pending. Its
// class is NoRetry, because a second run, although harmless, would return a different count.
func XAck(stream, group string, ids ...string) *Cmd {
	return opXACK.build(roomForTexts(ids), stream, group).texts(ids).built()
}

// XClaim builds an XCLAIM, which transfers the given entries to consumer if they have been idle for
// at least idle, in whole milliseconds. Read the reply with Cmd.Entries. Its class is NoRetry.
func XClaim(stream, group, consumer string, idle time.Duration, ids ...string) *Cmd {
	return opXCLAIM.build(roomForTexts(ids).plus(1), stream, group, consumer).ArgInt(idle.Milliseconds()).texts(ids).built()
}

// XAutoClaim is like XClaim for the pending entries starting at the id from. Read the reply with
// Cmd.Claimed. Its class is NoRetry.
func XAutoClaim(stream, group, consumer string, idle time.Duration, from string) *Cmd {
	return opXAUTOCLAIM.build(argRoom{}.plus(2), stream, group, consumer).ArgInt(idle.Milliseconds()).Arg(from).built()
}
