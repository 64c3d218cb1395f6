package redis

import "time"

// KeyValue is a hash field with its value, or the key of a list with an element taken from it.
type KeyValue struct{ Key, Value string }

// KeyValues is the key of a list with the elements taken from it.
type KeyValues struct {
	Key    string
	Values []string
}

func (d *decoder) pair() KeyValue { return KeyValue{d.text(), d.text()} }

func (d *decoder) keyValue() KeyValue {
	d.tuple(2)
	return d.pair()
}

func (d *decoder) keyValues() KeyValues {
	d.tuple(2)
	return KeyValues{d.text(), d.texts()}
}

func (d *decoder) keyValueList() []KeyValue { return decodePairs(d, (*decoder).pair) }

func (d *decoder) textMap() map[string]string { return decodeMap(d, (*decoder).text) }

func (d *decoder) textMapBytes() map[string][]byte { return decodeMap(d, (*decoder).textBytes) }

// HExpireArgs selects at most one condition, with the meaning it has in ExpireNX and its relatives.
type HExpireArgs struct{ NX, XX, GT, LT bool }

func (c *typedCall) hExpireArgs(a HExpireArgs) *typedCall {
	return c.flag("NX", a.NX).flag("XX", a.XX).flag("GT", a.GT).flag("LT", a.LT)
}

// HSetEXArgs are the options of HSetEX. The expiry is that of the fields, and is given as in [SetArgs].
type HSetEXArgs struct {
	FNX, FXX bool // only if none, or all, of the fields exist
	TTL      time.Duration
	ExpireAt time.Time
	KeepTTL  bool
}

func (c *typedCall) hSetEXArgs(a HSetEXArgs) *typedCall {
	return c.flag("FNX", a.FNX).flag("FXX", a.FXX).expiry(a.TTL, a.ExpireAt, a.KeepTTL)
}

// Side is an end of a list.
type Side string

// The head and the tail.
const (
	Left  Side = "LEFT"
	Right Side = "RIGHT"
)

func (c *typedCall) side(s Side) *typedCall { return c.str(string(s)) }

// LPosArgs are the options of LPos.
type LPosArgs struct {
	Rank   int64 // start at this occurrence, counted from the tail if negative; 0 = the first
	MaxLen int64 // elements to examine; 0 = all
}

func (c *typedCall) lPosArgs(a LPosArgs) *typedCall {
	return c.intOption("RANK", a.Rank).intOption("MAXLEN", a.MaxLen)
}
