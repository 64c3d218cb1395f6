package redis

import (
	"cmp"
	"time"
)

// Condition restricts a write to a string key. The zero value always holds.
type Condition string

// The write conditions. Those that compare a value or digest need Redis 8.4; Valkey 8.1 supports
// IfEq in SetArgs.
const (
	NX         Condition = "NX"    // the key is missing
	XX         Condition = "XX"    // the key exists
	IfEq       Condition = "IFEQ"  // the key's value equals MatchValue
	IfNe       Condition = "IFNE"  // the key's value differs from MatchValue
	IfDigestEq Condition = "IFDEQ" // the key's Digest equals MatchValue
	IfDigestNe Condition = "IFDNE" // the key's Digest differs from MatchValue
)

func (c *typedCall) condition(mode Condition, match string) *typedCall {
	switch mode {
	case IfEq, IfNe, IfDigestEq, IfDigestNe:
		return c.str(string(mode)).str(match)
	case "", NX, XX:
		if match != "" {
			return c.reject("MatchValue needs a Mode that compares")
		}
		return c.word(string(mode))
	}
	return c.reject("Mode is not one of the Condition constants")
}

// SetArgs holds the options of the SetArgs and MSetEX methods. Set at most one of TTL, ExpireAt and
// KeepTTL; if all are zero the key does not expire.
type SetArgs struct {
	Mode       Condition
	MatchValue string
	TTL        time.Duration
	ExpireAt   time.Time
	KeepTTL    bool
}

func (c *typedCall) setArgs(a SetArgs) *typedCall {
	return c.condition(a.Mode, a.MatchValue).expiry(a.TTL, a.ExpireAt, a.KeepTTL)
}

// DelExArgs holds the condition for the DelExArgs method. The modes NX and XX do not apply.
type DelExArgs struct {
	Mode       Condition
	MatchValue string
}

func (c *typedCall) delExArgs(a DelExArgs) *typedCall { return c.condition(a.Mode, a.MatchValue) }

// IncrEXArgs are the options of IncrEXInt and IncrEXFloat.
type IncrEXArgs[N int64 | float64] struct {
	LBound, UBound Optional[N]
	Saturate       bool          // stop at a bound instead of leaving the value unchanged
	TTL            time.Duration // 0 keeps the expiry and Forever removes it
	ExpireAt       time.Time     // an absolute expiry, as an alternative to TTL
	ENX            bool          // set the expiry only if the key has none
}

func (a IncrEXArgs[N]) encode(c *typedCall, number func(*typedCall, N) *typedCall) *typedCall {
	if a.LBound.Valid {
		number(c.str("LBOUND"), a.LBound.Value)
	}
	if a.UBound.Valid {
		number(c.str("UBOUND"), a.UBound.Value)
	}
	return c.flag("SATURATE", a.Saturate).expiry(a.TTL, a.ExpireAt, false).flag("PERSIST", a.TTL == Forever).flag("ENX", a.ENX)
}

func (c *typedCall) incrEXInt(a IncrEXArgs[int64]) *typedCall { return a.encode(c, (*typedCall).int) }

func (c *typedCall) incrEXFloat(a IncrEXArgs[float64]) *typedCall {
	return a.encode(c, (*typedCall).float)
}

// Increment holds a counter's new value, and the amount that was actually added within its bounds.
type Increment[N int64 | float64] struct{ Value, AppliedIncrement N }

func (d *decoder) incrementInt() Increment[int64] {
	d.tuple(2)
	return Increment[int64]{d.int(), d.int()}
}

func (d *decoder) incrementFloat() Increment[float64] {
	d.tuple(2)
	return Increment[float64]{d.float(), d.float()}
}

// LCSMatch is the result of LCSIdx.
type LCSMatch struct {
	Matches []LCSMatchedPosition // the matching ranges, from the last to the first
	Len     int64                // length of the whole common subsequence
}

// LCSMatchedPosition holds the position of one matching range in each of the two values.
type LCSMatchedPosition struct{ Key1, Key2 LCSPosition }

// LCSPosition is an inclusive range of byte offsets.
type LCSPosition struct{ Start, End int64 }

func (d *decoder) lcsMatch() (m LCSMatch) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "matches":
			m.Matches = decodeList(d, func(d *decoder) LCSMatchedPosition {
				defer d.skip(d.tuple(2))
				return LCSMatchedPosition{d.lcsPosition(), d.lcsPosition()}
			})
		case "len":
			m.Len = d.int()
		default:
			return false
		}
		return true
	})
	return m
}

func (d *decoder) lcsPosition() LCSPosition {
	defer d.skip(d.tuple(2))
	return LCSPosition{d.int(), d.int()}
}

// BitUnit is the unit of a range in a bitmap. The zero value means bytes.
type BitUnit string

// The units of a bitmap range. UnitBit needs Redis 7.0.
const (
	UnitByte BitUnit = "BYTE"
	UnitBit  BitUnit = "BIT"
)

func (c *typedCall) bitUnit(u BitUnit) *typedCall { return c.flag(string(u), u != "" && u != UnitByte) }

// BitAction is what a BitFieldOp does. The zero value means BitGet.
type BitAction string

// The actions of a BitFieldOp.
const (
	BitGet    BitAction = "GET"
	BitSet    BitAction = "SET"    // returns the previous value
	BitIncrBy BitAction = "INCRBY" // returns the new value
)

// Overflow is how a BitFieldOp treats a value that does not fit. The zero value means OverflowWrap.
type Overflow string

// The overflow policies.
const (
	OverflowWrap Overflow = "WRAP"
	OverflowSat  Overflow = "SAT"  // store the nearest value that fits
	OverflowFail Overflow = "FAIL" // store nothing
)

// BitFieldOp is one operation of BitField.
type BitFieldOp struct {
	Action   BitAction
	Encoding string // signedness and width, such as "u8" or "i16"
	Offset   int64  // position of the field, in bits
	Value    int64
	Overflow Overflow // the overflow policy; it does not carry over to later operations
}

func (c *typedCall) bitFieldOps(ops []BitFieldOp) *typedCall {
	for _, op := range ops {
		if cmp.Or(op.Action, BitGet) == BitGet {
			c.str("GET").str(op.Encoding).int(op.Offset)
			continue
		}
		c.str("OVERFLOW").str(string(cmp.Or(op.Overflow, OverflowWrap)))
		c.str(string(op.Action)).str(op.Encoding).int(op.Offset).int(op.Value)
	}
	return c
}
