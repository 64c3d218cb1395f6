package jsontext

import (
	"bytes"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"unicode/utf8"
)

// hasReplacement reports whether the output of encoding/json may have U+FFFD in place of an invalid
// byte. It writes the character, but a json.Marshaler may write an escape. Valid input can produce
// either form too, so only the input shows whether a byte was replaced.
func hasReplacement(text []byte) bool {
	return bytes.Contains(text, []byte("\ufffd")) || bytes.Contains(text, []byte(`\ufffd`))
}

// holdsInvalidText reports whether value, which encoding/json has encoded, holds text that is not UTF-8.
func holdsInvalidText(value any) bool {
	s := textSearch{visited: map[reference]bool{}}
	return s.finds(reflect.ValueOf(value), false)
}

// textSearch visits the parts of a value that encoding/json encodes.
type textSearch struct {
	visited map[reference]bool // the fields of a json.Marshaler may form a cycle
	// replaced means that the output of the enclosing json.Marshaler has U+FFFD as the character,
	// which is what encoding/json makes of an invalid byte.
	replaced bool
}

// reference identifies the target of a pointer, map or slice.
type reference struct {
	address uintptr
	length  int
	of      reflect.Type
	custom  bool
}

// finds reports whether v holds invalid text. custom means that v is part of a json.Marshaler whose
// output has U+FFFD. Such a method may encode any field, and bytes as text.
func (s textSearch) finds(v reflect.Value, custom bool) bool {
	if !v.IsValid() || s.skips(v, custom) {
		return false
	}
	if text, ok := ownJSON(v); ok {
		if !hasReplacement(text) {
			return false
		}
		custom, s.replaced = true, bytes.Contains(text, []byte("\ufffd"))
	} else if text, ok := ownText(v); ok {
		return !utf8.Valid(text)
	}
	switch v.Kind() {
	case reflect.String:
		return !utf8.ValidString(v.String())
	case reflect.Pointer, reflect.Interface:
		return s.finds(v.Elem(), custom)
	case reflect.Struct:
		return s.findsInFields(v, custom)
	case reflect.Map:
		if !v.CanInterface() { // its owner may guard it with a lock, and reading it could then crash
			return s.replaced && v.Len() > 0
		}
		for entry := v.MapRange(); entry.Next(); {
			if s.findsInKey(entry.Key(), custom) || s.finds(entry.Value(), custom) {
				return true
			}
		}
	case reflect.Slice, reflect.Array:
		if custom && v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 {
			return !utf8.Valid(v.Bytes())
		}
		for i := range v.Len() {
			if s.finds(v.Index(i), custom) {
				return true
			}
		}
	}
	return false
}

// Of the methods of a key, encoding/json calls only those for text, and none if its kind is string.
func (s textSearch) findsInKey(key reflect.Value, custom bool) bool {
	if key.Kind() == reflect.Interface {
		key = key.Elem()
	}
	target := reflect.Indirect(key)
	if !target.IsValid() {
		return false
	}
	if target.Kind() == reflect.String {
		return !utf8.ValidString(target.String())
	}
	if text, ok := ownText(target); ok {
		return !utf8.Valid(text)
	}
	return s.finds(key, custom)
}

func (s textSearch) findsInFields(v reflect.Value, custom bool) bool {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		visible := f.IsExported() || f.Anonymous
		encoded := visible && f.Tag.Get("json") != "-"
		if searched := encoded || custom; searched && s.finds(v.Field(i), custom) {
			return true
		}
	}
	return false
}

// skips reports whether v is nil or was visited before, and records the visit.
func (s textSearch) skips(v reflect.Value, custom bool) bool {
	r := reference{of: v.Type(), custom: custom}
	switch v.Kind() {
	case reflect.Interface:
		return v.IsNil()
	case reflect.Pointer:
		r.address = v.Pointer()
	case reflect.Map, reflect.Slice:
		r.address, r.length = v.Pointer(), v.Len()
	default:
		return false
	}
	seen := s.visited[r]
	s.visited[r] = true
	return seen || v.IsNil()
}

// ownJSON returns the JSON that a method of v writes. The methods are tried in the order of encoding/json.
func ownJSON(v reflect.Value) (text []byte, ok bool) {
	if m, ok := implementation[jsonv2.MarshalerTo](v); ok {
		text, _ = json.Marshal(m)
		return text, true
	}
	m, ok := implementation[json.Marshaler](v)
	if ok {
		text, _ = m.MarshalJSON()
	}
	return text, ok
}

// ownText is like ownJSON, for a method that writes plain text.
func ownText(v reflect.Value) (text []byte, ok bool) {
	if m, ok := implementation[encoding.TextAppender](v); ok {
		text, _ = m.AppendText(nil)
		return text, true
	}
	m, ok := implementation[encoding.TextMarshaler](v)
	if ok {
		text, _ = m.MarshalText()
	}
	return text, ok
}

// implementation returns v, or its address, as the interface T. For an interface or a pointer it
// returns false, since the search reaches their target next.
func implementation[T any](v reflect.Value) (m T, ok bool) {
	if v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer || !v.CanInterface() {
		return m, false
	}
	if v.CanAddr() {
		v = v.Addr()
	}
	return reflect.TypeAssert[T](v)
}
