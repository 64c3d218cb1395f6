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
	if pairs = fieldsAndValues; len(pairs) == 1 {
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
// Fields may be text, bytes, numbers, booleans, types with MarshalText and UnmarshalText or their
// binary counterparts, and pointers to these. A method ScanRedis(string) error replaces the
// unmarshal method. The tag `redis:",inline"` includes the fields of an embedded or nested struct,
// and a name before the comma prefixes theirs. Any other tag without a name counts as no tag.
// docs/REDIS.md lists the stored forms.
//
// Struct fields that have no tag, or are not in the hash, stay zero. An error names the field and
// its value. Struct returns Nil if the hash is empty, which means that it does not exist.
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
