package redis

import "cmp"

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
