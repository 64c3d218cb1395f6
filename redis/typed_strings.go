package redis

import (
	"cmp"
	"time"
)

// Condition restricts a write to a string key. The zero value always holds.
type Condition string

// The conditions. Those that compare need Redis 8.4; Valkey 8.1 has IfEq for SetArgs.
const (
	NX         Condition = "NX"    // the key is missing
	XX         Condition = "XX"    // the key exists
	IfEq       Condition = "IFEQ"  // its value equals MatchValue
	IfNe       Condition = "IFNE"  // its value differs from MatchValue
	IfDigestEq Condition = "IFDEQ" // its Digest equals MatchValue
	IfDigestNe Condition = "IFDNE" // its Digest differs from MatchValue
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

// SetArgs are the options of SetArgs and MSetEX. Set at most one of TTL, ExpireAt and KeepTTL;
// if all are zero the key does not expire.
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

// DelExArgs is the condition of DelExArgs. NX and XX do not apply.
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
	ExpireAt       time.Time     // instead of TTL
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

// Increment is a counter's new value and the amount that its bounds allowed to be added.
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
	Matches []LCSMatchedPosition // last run first
	Len     int64                // of the whole subsequence
}

// LCSMatchedPosition locates one run in both values.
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

// The units. UnitBit needs Redis 7.0.
const (
	UnitByte BitUnit = "BYTE"
	UnitBit  BitUnit = "BIT"
)

func (c *typedCall) bitUnit(u BitUnit) *typedCall { return c.flag(string(u), u != "" && u != UnitByte) }

// BitAction is what a BitFieldOp does. The zero value means BitGet.
type BitAction string

// The actions.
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
	Offset   int64  // in bits
	Value    int64
	Overflow Overflow // for this operation only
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
