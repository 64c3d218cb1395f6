package redis

import (
	"context"
	"fmt"
	"reflect"
	"time"
)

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

// HExpireArgs selects at most one condition for a field expiry. The conditions mean the same as in
// ExpireNX, ExpireXX, ExpireGT and ExpireLT.
type HExpireArgs struct{ NX, XX, GT, LT bool }

func (c *typedCall) hExpireArgs(a HExpireArgs) *typedCall {
	return c.flag("NX", a.NX).flag("XX", a.XX).flag("GT", a.GT).flag("LT", a.LT)
}

// HSetEXArgs are the options of HSetEX. The expiry is that of the fields, and is given as in [SetArgs].
type HSetEXArgs struct {
	FNX, FXX bool // write only if none (FNX) or all (FXX) of the fields exist
	TTL      time.Duration
	ExpireAt time.Time
	KeepTTL  bool
}

func (c *typedCall) hSetEXArgs(a HSetEXArgs) *typedCall {
	return c.flag("FNX", a.FNX).flag("FXX", a.FXX).expiry(a.TTL, a.ExpireAt, a.KeepTTL)
}

// Side is an end of a list.
type Side string

// Left is the head of a list, and Right is its tail.
const (
	Left  Side = "LEFT"
	Right Side = "RIGHT"
)

func (c *typedCall) side(s Side) *typedCall { return c.str(string(s)) }

// LPosArgs are the options of LPos.
type LPosArgs struct {
	Rank   int64 // start at this occurrence, counted from the tail if negative; 0 = the first
	MaxLen int64 // most elements to examine; 0 = all
}

func (c *typedCall) lPosArgs(a LPosArgs) *typedCall {
	return c.intOption("RANK", a.Rank).intOption("MAXLEN", a.MaxLen)
}

// HSetStruct stores the tagged fields of a struct, or of a pointer to one, in a hash, and returns how
// many fields are new. [Struct] describes the tags and types. Nil pointers, and zero values tagged
// omitempty, are left out; if no field remains, the error is ErrInvalidArgument.
func (c *commands) HSetStruct(ctx context.Context, key string, value any) (int64, error) {
	return invoke(ctx, c, opHSET.begin(keepFrame).str(key).structFields(value), (*decoder).int)
}

// HSetStruct queues [Client.HSetStruct].
func (p *Pipeline) HSetStruct(key string, value any) *Result[int64] {
	return enqueue(p, opHSET.beginIn(p, keepFrame).str(key).structFields(value), (*decoder).int)
}

func (c *typedCall) structFields(value any) *typedCall {
	if reflect.Indirect(reflect.ValueOf(value)).Kind() != reflect.Struct {
		return c.reject("the value is not a struct or a non-nil pointer to one")
	}
	pairs, err := fieldPairs([]any{value})
	for i := 0; err == nil && i < len(pairs); i++ {
		var word string
		if word, err = wordOf(pairs[i]); err != nil {
			err = fmt.Errorf("field %v: %w", pairs[i&^1], err)
		}
		c.str(word)
	}
	if err != nil {
		return c.reject(err.Error())
	}
	return c
}

// HGetAllStruct reads a hash into the struct that dest points to, as [Struct] does, but leaves the
// fields that the hash lacks unchanged. It returns Nil if the key is missing.
func (c *commands) HGetAllStruct(ctx context.Context, key string, dest any) error {
	_, err := invoke(ctx, c, opHGETALL.begin(keepFrame).str(key).structTarget(dest), structDecoder(dest))
	return err
}

// HGetAllStruct queues [Client.HGetAllStruct]. Exec writes to dest.
func (p *Pipeline) HGetAllStruct(key string, dest any) *Status {
	call := opHGETALL.beginIn(p, keepFrame).str(key).structTarget(dest)
	r := newResult(&p.batch.results, structDecoder(dest))
	p.add(call, decodedStatus{r})
	return r
}

func (c *typedCall) structTarget(dest any) *typedCall {
	if v := reflect.ValueOf(dest); v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		return c.reject("the destination is not a non-nil pointer to a struct")
	}
	return c
}

func structDecoder(dest any) func(*decoder) struct{} {
	return func(d *decoder) struct{} {
		if hash := d.textMap(); d.err == nil {
			d.fail(scanStruct(reflect.ValueOf(dest).Elem(), hash))
		}
		return struct{}{}
	}
}
