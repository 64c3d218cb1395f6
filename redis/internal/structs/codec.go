package structs

import (
	"cmp"
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"
)

// codec encodes and decodes the values of one type. A hash may hold a value in several forms:
//
//   - Earlier releases used the first that applied of: MarshalText, the number of a signed integer,
//     MarshalBinary, and the plain form (the value as its underlying type). They ignored methods
//     with a pointer receiver.
//   - go-redis uses MarshalBinary.
//
// If stored data is valid in two forms, decoding assumes the form of earlier releases, and encoding
// avoids the other form.
type codec struct {
	t        reflect.Type // the type with its pointers removed
	pointers int          // number of pointer levels removed from t

	write *form   // the marshal methods to encode with; nil: store the value as its underlying type
	read  []*form // the encodings that t can unmarshal, most likely first
	// wasPlain means that t has marshal or unmarshal methods, but earlier releases ignored them and
	// stored the value as its underlying type.
	wasPlain bool
	// oneWay means that earlier releases stored text for which t has no unmarshal method.
	oneWay bool
	// names maps marshaled names back to values, for an enum type that has no unmarshal method. The
	// keys come from MarshalText, or from MarshalBinary if the type has only that.
	names map[string]reflect.Value
	// added has the indexes of the fields that t adds to an embedded marshaler, if t has both a
	// text and a binary form. The marshal method in use may then be promoted from the embedded
	// type, and ignore those fields.
	added [][]int
}

const maxPointers = 8 // bounds the unwrapping of a recursive pointer type

var codecs sync.Map // maps reflect.Type to *codec

func codecOf(t reflect.Type) *codec {
	c, ok := codecs.Load(t)
	if !ok {
		c, _ = codecs.LoadOrStore(t, newCodec(t))
	}
	return c.(*codec)
}

func newCodec(t reflect.Type) *codec {
	c := &codec{t: t}
	for ; c.t.Kind() == reflect.Pointer && c.pointers < maxPointers; c.pointers++ {
		c.t = c.t.Elem()
	}
	zero := reflect.Zero(c.t)
	text, binary := textForm(c.t), binaryForm(c.t)
	forms := []*form{text, binary}
	if !text.byValue && binary.byValue && !zero.CanInt() {
		slices.Reverse(forms)
	}
	scans := reflect.PointerTo(c.t).Implements(reflect.TypeFor[scanner]())
	if scans { // ScanRedis replaces the other unmarshal methods
		scan := func(p reflect.Value, data []byte) error { return p.Interface().(scanner).ScanRedis(string(data)) }
		text.unmarshal, binary.unmarshal = scan, scan
	}
	scalar := zero.CanInt() || zero.CanUint() || zero.CanFloat() || c.t.Kind() == reflect.String
	wasPlain := scalar && !forms[0].byValue

	c.oneWay = text.byValue && text.marshal != nil && text.unmarshal == nil
	if c.oneWay && (zero.CanInt() || zero.CanUint()) {
		c.names = enumNames(c.t, text, 256)
	}
	// Prefer a form that can be read back.
	if !forms[0].complete() && (forms[1].complete() || forms[0].marshal == nil && forms[1].marshal != nil) {
		slices.Reverse(forms)
	}
	switch f := forms[0]; {
	case f.marshal == nil:
	case !wasPlain:
		c.write = f
	case !f.complete(), zero.CanInt() && f == binary:
	case c.t.Kind() == reflect.String && ambiguousWithText(c.t, f):
		return c
	default:
		c.write = f
	}
	if scans {
		forms = forms[:1]
	}
	// There are two exceptions for a type without a marshal method. A string type is still decoded
	// by its unmarshal method, which may check or normalize the text. And a ScanRedis method is
	// assumed to parse the plain form itself.
	c.wasPlain = wasPlain && (forms[0].marshal != nil || !scans && c.t.Kind() != reflect.String)
	c.read = slices.DeleteFunc(forms, func(f *form) bool { return f.unmarshal == nil })
	if zero.CanUint() && c.write == binary && len(c.read) == 0 {
		// Compare only the values up to 255. MarshalBinary may write only the low byte, so larger
		// values would repeat their output.
		c.names = enumNames(c.t, binary, 255)
	}
	if !scans && text.complete() && binary.complete() {
		c.added = addedFields(c.t, nil)
	}
	return c
}

// enumNames maps the marshaled names of an integer type's values 0 to 255 back to those values. It
// omits any name that is shared by several values in the range 0 to last.
func enumNames(t reflect.Type, f *form, last int) map[string]reflect.Value {
	names, seen := map[string]reflect.Value{}, map[string]bool{}
	for n := range last + 1 {
		p := reflect.New(t)
		if parsePlain(p.Elem(), strconv.Itoa(n)) != nil {
			break
		}
		name, ok := f.try(p)
		delete(names, name)
		if ok && !seen[name] && n < 256 {
			names[name] = p.Elem()
		}
		seen[name] = true
	}
	return names
}

// ambiguousWithText reports whether ordinary words are also valid in form f, but decode to different
// text, as with base64. Stored plain text could then not be distinguished from that form, so the
// string type t does not use it.
func ambiguousWithText(t reflect.Type, f *form) bool {
	return slices.ContainsFunc([]string{"test", "TEST", "abcdef12", "12345678", "a b+c"}, func(word string) bool {
		p, exact, _ := f.guess(t, word)
		return exact && p.Elem().String() != word
	})
}

// encode returns the command argument that stores v, a value of type c.t.
func (c *codec) encode(v reflect.Value) (any, error) {
	if c.write == nil {
		if arg := plain(v); arg != nil {
			return arg, nil
		}
		if m, ok := v.Interface().(encoding.TextMarshaler); ok { // the dynamic value of an interface field
			return m.MarshalText()
		}
		if v.Kind() == reflect.Struct {
			return nil, fmt.Errorf("%v cannot be sent: it needs a method MarshalText, or the tag option inline and tags on its fields", c.t)
		}
		return v.Interface(), nil
	}
	if !v.CanAddr() || c.t == reflect.TypeFor[time.Time]() {
		own := reflect.New(c.t).Elem()
		own.Set(v)
		v = own
	}
	if t, ok := v.Addr().Interface().(*time.Time); ok {
		if _, offset := t.Zone(); offset%60 != 0 { // RFC 3339 would drop the seconds of the zone offset
			*t = t.UTC()
		}
	}
	if !c.wasPlain {
		data, err := c.write.marshal(v.Addr())
		if err == nil && c.added != nil {
			return c.keepAdded(v, string(data))
		}
		// The stored data would decode to a different enum value.
		if named, ok := c.names[string(data)]; ok && !named.Equal(v) {
			if c.oneWay {
				return v.Interface().(encoding.TextMarshaler).MarshalText()
			}
			if c.decode(reflect.New(c.t).Elem(), textOf(plain(v))) != nil {
				return nil, fmt.Errorf("%v cannot be read back: %v needs a method UnmarshalBinary", plain(v), c.t)
			}
			return plain(v), nil
		}
		return data, err
	}
	back := reflect.New(c.t).Elem()
	if text, ok := c.write.try(v.Addr()); ok && c.decode(back, text) == nil && back.Equal(v) {
		return text, nil
	}
	return plain(v), nil
}

// decode parses text into v, an addressable value of type c.t.
func (c *codec) decode(v reflect.Value, text string) error {
	err := c.decodeForms(v, text)
	if err == nil || c.oneWay || c.write == nil || !c.write.complete() || !v.CanInt() && !v.CanUint() && !v.CanFloat() {
		return err
	}
	// A value written through a map or an argument list is stored as a bare number. Accept that if
	// it is a valid value, unless the marshaled form is also a number, which may have a different
	// unit.
	number, ok := exactPlain(c.t, text)
	if !ok {
		return err
	}
	name, ok := c.write.try(number.Addr())
	if _, notNumber := strconv.ParseFloat(name, 64); !ok || notNumber == nil {
		return err
	}
	if back, exact, _ := c.write.guess(c.t, name); !exact || !back.Elem().Equal(number) {
		return err
	}
	v.Set(number)
	return nil
}

// decodeForms parses text into v, trying each encoding in which a struct field may have been
// stored.
func (c *codec) decodeForms(v reflect.Value, text string) error {
	isText := c.t.Kind() == reflect.String
	if named, ok := c.names[text]; ok {
		v.Set(named)
		return nil
	}
	switch {
	case len(c.read) == 0:
		return c.decodePlain(v, text)
	case c.wasPlain && !isText:
		if number, ok := exactPlain(c.t, text); ok {
			v.Set(number)
			return nil
		}
	case !c.wasPlain && !c.oneWay && len(c.read) == 1:
		return c.read[0].unmarshal(v.Addr(), []byte(text))
	}
	p, exact, err := c.read[0].guess(c.t, text)
	// Unmarshal methods often accept more spellings than marshal methods produce. So if the first
	// form parses printable text, its result is usually kept even if it marshals back to different
	// text.
	if len(c.read) > 1 && !exact && (err != nil || !printable(text) || c.wasPlain && isText || c.write != nil && !c.writesText(p)) {
		other, otherExact, otherErr := c.read[1].guess(c.t, text)
		if otherExact || err != nil && otherErr == nil && (c.read[1].marshal == nil || c.added != nil) {
			p = other
			exact = otherExact
			err = nil
		}
	}
	if c.wasPlain && isText && !exact && (err != nil || !c.varies(p)) {
		v.SetString(text)
		return nil
	}
	if c.oneWay && !exact && err == nil && printable(text) {
		if again, _ := c.write.try(p); len(again) != len(text) {
			return errNoUnmarshal // UnmarshalBinary wrongly accepted the output of MarshalText
		}
	}
	if err == nil {
		v.Set(p.Elem())
	}
	return err
}

// decodePlain parses text into v for a type without unmarshal methods. It rejects text that could
// be the marshal method's output for a different value.
func (c *codec) decodePlain(v reflect.Value, text string) error {
	if err := parsePlain(v, text); err != nil || c.write == nil {
		return err
	}
	if again, ok := c.write.try(v.Addr()); ok && again != text {
		if _, alike := exactPlain(c.t, again); alike {
			return errNoUnmarshal
		}
	}
	return nil
}

// writesText reports whether *p is stored as printable text.
func (c *codec) writesText(p reflect.Value) bool {
	text, _ := c.write.try(p)
	return printable(text)
}

// varies reports whether *p marshals differently each time, as with encryption.
func (c *codec) varies(p reflect.Value) bool {
	f := cmp.Or(c.write, c.read[0])
	if f.marshal == nil {
		return false
	}
	first, _ := f.try(p)
	second, _ := f.try(p)
	return first != second
}

func printable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}
