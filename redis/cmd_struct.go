package redis

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/redis/internal/structs"
)

// Fields adds field-value pairs, for HSET, XADD, MSET and the like. Pass either alternating fields
// and values, of the types that Args accepts, or one of:
//
//   - a map with string keys, which is sent sorted by key;
//   - a slice of alternating fields and values;
//   - a struct with tags as described at [Struct]. Nil pointers are omitted, and so are zero values
//     that are tagged omitempty.
//
// A value that cannot be encoded fails the command when it is submitted, and the error names the
// field.
func (c *Cmd) Fields(fieldsAndValues ...any) *Cmd {
	pairs, err := fieldPairs(fieldsAndValues)
	for ; err == nil && len(pairs) > 0; pairs = pairs[2:] {
		if err = errors.Join(c.add(pairs[0]), c.add(pairs[1])); err != nil {
			err = fmt.Errorf("field %v: %w", pairs[0], err)
		}
	}
	if err != nil {
		c.args.Refuse(fmt.Errorf("redis: %s: %w", c.Name(), err))
	}
	return c
}

// fieldPairs returns the arguments of Cmd.Fields as alternating fields and values.
func fieldPairs(fieldsAndValues []any) (pairs []any, err error) {
	pairs = fieldsAndValues
	if len(pairs) == 1 {
		pairs, err = pairsOf(pairs[0])
	}
	switch {
	case err != nil:
	case len(pairs) == 0:
		err = errors.New("no field was given")
	case len(pairs)%2 != 0:
		err = fmt.Errorf("%d fields and values, the last field has no value", len(pairs))
	}
	return pairs, err
}

// pairsOf flattens a map, slice or struct into alternating fields and values. It returns any other
// value as a single field without a value.
func pairsOf(all any) (pairs []any, err error) {
	v := reflect.Indirect(reflect.ValueOf(all))
	switch {
	case v.Kind() == reflect.Struct:
		return structs.Pairs(v)
	case v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		for _, k := range keys {
			pairs = append(pairs, k.String(), v.MapIndex(k).Interface())
		}
		return pairs, nil
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		for i := range v.Len() {
			pairs = append(pairs, v.Index(i).Interface())
		}
		return pairs, nil
	}
	return []any{all}, nil
}

// Struct decodes a hash reply into a struct according to its field tags. Use it with Ask:
//
//	type user struct {
//		Name string `redis:"name"`
//	}
//	u, err := redis.Ask(ctx, c, redis.HGetAll("user:1"), redis.Struct[user])
//
// A field that has no tag, or is not in the hash, stays zero. An error names the field and its
// value. A missing key is [Nil]. The rules below also apply to [Client.HSetStruct] and
// [Client.HGetAllStruct].
//
// # Tags
//
// The tag `redis:",inline"` includes the fields of an embedded or nested struct, and
// `redis:"home.,inline"` also prefixes their names. Nil pointers are not written, nor are zero
// values tagged omitempty.
//
//   - As in go-redis, and unlike in encoding/json, a tag with neither a name nor inline, such as
//     `redis:",omitempty"`, counts as no tag. Unknown options are ignored.
//   - A value without tagged fields, such as a time.Time, has nothing to inline and is stored
//     whole; a struct needs a marshal method for that. If the tag has no name, the Go field name is
//     used and an empty value is not written.
//   - An outer field hides an inlined field of the same name. The hidden field is not read, and
//     writing fails unless it is zero or equal to the outer one.
//   - Fields of one name on the same level all read the stored value. Writing two different values
//     is an error.
//
// # Stored forms
//
// A field, or the value that it points to, is stored by the first rule that fits its type:
//
//  1. A type with MarshalText, such as time.Time, is stored as that text.
//  2. A signed integer, such as time.Duration, is stored as the number.
//  3. A type with MarshalBinary is stored as those bytes.
//  4. Other numbers, strings and bytes are stored as they are, and booleans as 1 or 0.
//
// Reading needs the matching unmarshal method, or a method ScanRedis(string) error. An integer from
// 0 to 255 needs only its marshal method.
//
// Methods may have pointer receivers. Releases before 0.3.0 ignored those and stored the bare number
// or string, which is still read. The bare form is also written if the marshaled one could be
// mistaken for it, as hexadecimal or base64 can.
//
// If a type embeds a marshaler, such as time.Time, and adds fields, its own marshal and unmarshal
// methods are used where the promoted ones would drop a field. It is an error if the two forms
// cannot be told apart. Without methods of its own, only the embedded value is stored. A type that
// embeds a pointer to a marshaler, or has ScanRedis, must declare its own MarshalText.
//
// # Hashes written in other ways
//
// The MarshalBinary form that go-redis stores is read too, unless it is also a valid number or
// text: the single byte 50 reads as 2. go-redis stores a nil pointer as a zero value, so it does
// not read back as nil.
//
// A map or an argument list of this package stores the result of MarshalBinary, or else the bare
// number or string. It ignores MarshalText, and refuses time.Time and time.Duration. A struct reads
// such a bare number if the unmarshal method refuses it, it is a valid value, and its marshaled
// form is no number: 4 reads as slog.LevelWarn. In other cases the value can change, so write a
// type with marshal methods through a struct if you read it through one.
func Struct[T any](c *Cmd) (v T, err error) {
	hash, err := c.StringMap()
	if err == nil {
		err = scanStruct(reflect.ValueOf(&v).Elem(), hash)
	}
	return v, err
}

// scanStruct sets the tagged fields of v that are in hash. It returns Nil for an empty hash.
func scanStruct(v reflect.Value, hash map[string]string) error {
	if len(hash) == 0 {
		return Nil
	}
	return structs.Scan(v, hash)
}
