package redis

import (
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Fields adds names with their values, for HSET, XADD, MSET and the like: one after the other, of
// the types that Args takes; or all in one map with text as keys, sorted by these, in one slice, or
// in one struct, as Struct reads it: nil pointers are left out, and zero values whose tag says
// omitempty. What cannot be sent fails the command when it is submitted, and the error names the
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

// pairsOf takes a map, slice or struct apart; anything else is a field without a value.
func pairsOf(all any) (pairs []any, err error) {
	v := reflect.Indirect(reflect.ValueOf(all))
	switch _, text := all.([]byte); {
	case v.Kind() == reflect.Struct:
		err = eachTag(v, func(name string, omit bool, f reflect.Value) (err error) {
			if f.Kind() == reflect.Pointer && f.IsNil() || omit && f.IsZero() {
				return nil
			}
			f = reflect.Indirect(f)
			value := f.Interface()
			if text, ok := value.(encoding.TextMarshaler); ok {
				value, err = text.MarshalText()
			} else if f.CanInt() {
				value = f.Int() // of a time.Duration too, which scan reads back
			}
			pairs = append(pairs, name, value)
			return err
		})
		return pairs, err
	case v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		for _, k := range keys {
			pairs = append(pairs, k.String(), v.MapIndex(k).Interface())
		}
		return pairs, nil
	case v.Kind() == reflect.Slice && !text:
		for i := range v.Len() {
			pairs = append(pairs, v.Index(i).Interface())
		}
		return pairs, nil
	}
	return []any{all}, nil
}

// eachTag calls f for the fields of a struct that have a tag, until it fails.
func eachTag(v reflect.Value, f func(name string, omit bool, field reflect.Value) error) error {
	if v.Kind() != reflect.Struct {
		return fmt.Errorf("redis: %v is no struct", v.Type())
	}
	for i := range v.NumField() {
		at := v.Type().Field(i)
		name, options, _ := strings.Cut(at.Tag.Get("redis"), ",")
		if name == "" || name == "-" {
			continue
		}
		if !at.IsExported() {
			return fmt.Errorf("redis: %v.%s has a tag and must be exported for it", v.Type(), at.Name)
		}
		if err := f(name, options == "omitempty", v.Field(i)); err != nil {
			return err
		}
	}
	return nil
}

// scan parses text into v.
func scan(v reflect.Value, text string) (err error) {
	if v.Kind() == reflect.Pointer {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch own := v.Addr().Interface().(type) {
	case interface{ ScanRedis(string) error }:
		return own.ScanRedis(text)
	case encoding.TextUnmarshaler:
		return own.UnmarshalText([]byte(text))
	case encoding.BinaryUnmarshaler:
		return own.UnmarshalBinary([]byte(text))
	case *[]byte:
		*own = []byte(text)
		return nil
	}
	switch {
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Bool:
		var b bool
		b, err = strconv.ParseBool(text)
		v.SetBool(b)
	case v.CanInt():
		var n int64
		n, err = strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
	case v.CanUint():
		var n uint64
		n, err = strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(n)
	case v.CanFloat():
		var n float64
		n, err = strconv.ParseFloat(text, v.Type().Bits())
		v.SetFloat(n)
	default:
		err = errors.New("it needs a method UnmarshalText")
	}
	return err
}

// Struct reads a hash into a struct by its tags, for Ask:
//
//	type user struct {
//		Name string `redis:"name"`
//	}
//	u, err := redis.Ask(ctx, c, redis.HGetAll("user:1"), redis.Struct[user])
//
// Fields may be text, bytes, numbers, booleans, types with a method ScanRedis(string) error,
// UnmarshalText or UnmarshalBinary, and pointers to these. What has no tag, or is not in the hash,
// stays zero. An error names the field and its value. A hash without fields does not exist: Nil.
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
	return eachTag(v, func(name string, _ bool, f reflect.Value) error {
		text, ok := hash[name]
		if !ok {
			return nil
		}
		err := scan(f, text)
		if n, ok := err.(*strconv.NumError); ok {
			err = n.Err
		}
		if err != nil {
			return fmt.Errorf("redis: field %s of the hash is %.100q, which is no %v: %w", name, text, f.Type(), err)
		}
		return nil
	})
}
