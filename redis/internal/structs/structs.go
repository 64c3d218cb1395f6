// Package structs converts between structs with `redis` tags and the fields of a hash. It knows the
// forms in which earlier releases and go-redis stored values. It does no I/O, and is safe for
// concurrent use.
package structs

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// field is a tagged field of a struct, or of a struct that is inlined in it.
type field struct {
	name      string
	index     []int
	omitEmpty bool
	repeats   bool // an earlier field has the same name
	codec     *codec
	// unstored is the reason why the field cannot be stored, or "". Pairs returns an error for such
	// a field, unless omitting it loses no data. Scan skips it.
	unstored string
	hiddenBy []int // the index of an outer field with the same name
	unnamed  bool  // the field is tagged inline, but has neither a name nor tagged fields
}

// redundant reports whether value, the field f of the struct v, can be omitted without losing data.
func (f *field) redundant(v, value reflect.Value) bool {
	if f.hiddenBy != nil {
		outer, absent := v.FieldByIndexErr(f.hiddenBy)
		return value.IsZero() || absent == nil && value.CanInterface() && outer.CanInterface() && reflect.DeepEqual(value.Interface(), outer.Interface())
	}
	if !f.unnamed {
		return false
	}
	value = reflect.Indirect(value)
	return !value.IsValid() || value.IsZero() || (value.Kind() == reflect.Map || value.Kind() == reflect.Slice) && value.Len() == 0
}

var layouts sync.Map // maps reflect.Type to []field

func fieldsOf(t reflect.Type) ([]field, error) {
	if known, ok := layouts.Load(t); ok {
		return known.([]field), nil
	}
	if t.Kind() != reflect.Struct {
		return nil, fmt.Errorf("redis: %v is no struct", t)
	}
	fields, err := appendFields(nil, []reflect.Type{t}, nil, "")
	for i, f := range fields {
		if j := slices.IndexFunc(fields, func(outer field) bool { return outer.name == f.name && len(outer.index) < len(f.index) }); j >= 0 {
			fields[i].unstored, fields[i].hiddenBy = "an outer field has the same name", fields[j].index
		}
	}
	if err == nil {
		layouts.Store(t, fields)
	}
	return fields, err
}

// appendFields appends the tagged fields of the last struct in path. path lists the enclosing
// structs, outermost first, and index locates the last one in the first.
func appendFields(fields []field, path []reflect.Type, index []int, prefix string) (_ []field, err error) {
	t := path[len(path)-1]
	for i := 0; i < t.NumField() && err == nil; i++ {
		f, at := t.Field(i), append(slices.Clip(index), i)
		tag := strings.Split(f.Tag.Get("redis"), ",")
		name := tag[0]
		options := tag[1:]
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		inline, omitEmpty := slices.Contains(options, "inline"), slices.Contains(options, "omitempty")
		// A value without fields to inline is stored whole.
		unnamed := inline && name == "" && !hasTags(inner)
		inline = inline && hasTags(inner)
		if unnamed {
			name = f.Name
		}
		switch {
		case name == "-", name == "" && !inline:
		case unnamed && !f.IsExported():
			fields = append(fields, field{name: prefix + name, index: at, unnamed: true, unstored: "it needs tags on its fields"})
		case !f.IsExported() && !(inline && f.Anonymous && f.Type == inner):
			err = fmt.Errorf("redis: %v.%s has a tag and must be exported for it", t, f.Name)
		case !inline:
			name = prefix + name
			repeats := slices.ContainsFunc(fields, func(other field) bool { return other.name == name })
			fields = append(fields, field{name: name, index: at, omitEmpty: omitEmpty, repeats: repeats, unnamed: unnamed, codec: codecOf(f.Type)})
		case slices.Contains(path, inner):
			err = fmt.Errorf("redis: %v.%s is tagged inline, but contains itself", t, f.Name)
		default:
			fields, err = appendFields(fields, append(slices.Clip(path), inner), at, prefix+name)
		}
	}
	return fields, err
}

// hasTags reports whether t is a struct with a tagged field.
func hasTags(t reflect.Type) bool {
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		if t.Field(i).Tag.Get("redis") != "" {
			return true
		}
	}
	return false
}

// Pairs returns the tagged fields of the struct v as alternating names and values, suitable for
// resp.AppendArg. It omits nil pointers, and zero values that are tagged omitempty.
func Pairs(v reflect.Value) (pairs []any, err error) {
	fields, err := fieldsOf(v.Type())
	for _, f := range fields {
		value, absent := v.FieldByIndexErr(f.index)
		if absent != nil || f.omitEmpty && value.IsZero() || f.redundant(v, value) {
			continue
		}
		if f.unstored != "" {
			return nil, fmt.Errorf("field %s: the inlined value in %v cannot be stored: %s", f.name, v.Type(), f.unstored)
		}
		for range f.codec.pointers {
			value = reflect.Indirect(value)
			if !value.IsValid() {
				break
			}
		}
		if !value.IsValid() {
			continue
		}
		arg, err := f.codec.encode(value)
		if err != nil {
			return nil, fmt.Errorf("field %s: %w", f.name, err)
		}
		for i := 0; f.repeats && i < len(pairs); i += 2 {
			if pairs[i] == f.name && textOf(pairs[i+1]) != textOf(arg) {
				return nil, fmt.Errorf("field %s: %v has two different values with this name", f.name, v.Type())
			}
		}
		pairs = append(pairs, f.name, arg)
	}
	return pairs, err
}

// Scan sets the tagged fields of the addressable struct v that are in hash.
func Scan(v reflect.Value, hash map[string]string) error {
	fields, err := fieldsOf(v.Type())
	for _, f := range fields {
		text, ok := hash[f.name]
		if !ok || f.unstored != "" {
			continue
		}
		target := v
		for _, i := range f.index {
			if target.Kind() == reflect.Pointer && target.IsNil() {
				target.Set(reflect.New(target.Type().Elem()))
			}
			target = reflect.Indirect(target).Field(i)
		}
		declared := target.Type()
		for range f.codec.pointers {
			target.Set(reflect.New(target.Type().Elem()))
			target = target.Elem()
		}
		err := f.codec.decode(target, text)
		if n, ok := err.(*strconv.NumError); ok {
			err = n.Err
		}
		if err != nil {
			return fmt.Errorf("redis: field %s of the hash is %.100q, which is no %v: %w", f.name, text, declared, err)
		}
	}
	return err
}
