package structs

import (
	"encoding"
	"errors"
	"net"
	"reflect"
	"strconv"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/proto/resp"
)

// form is a pair of methods that turn a value into bytes and back. Both take a pointer to the value,
// and either is nil if the type lacks it.
type form struct {
	marshal   func(p reflect.Value) ([]byte, error)
	unmarshal func(p reflect.Value, data []byte) error
	byValue   bool // marshal has a value receiver
}

type scanner interface{ ScanRedis(string) error }

// newForm returns the pair of methods by which t implements the marshaler interface M and the
// unmarshaler interface U.
func newForm[M, U any](t reflect.Type, marshal func(M) ([]byte, error), unmarshal func(U, []byte) error) *form {
	f := &form{byValue: t.Implements(reflect.TypeFor[M]())}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[M]()) {
		f.marshal = func(p reflect.Value) ([]byte, error) { return marshal(p.Interface().(M)) }
	}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[U]()) {
		f.unmarshal = func(p reflect.Value, data []byte) error { return unmarshal(p.Interface().(U), data) }
	}
	return f
}

func textForm(t reflect.Type) *form {
	return newForm(t, encoding.TextMarshaler.MarshalText, encoding.TextUnmarshaler.UnmarshalText)
}

func binaryForm(t reflect.Type) *form {
	if t == reflect.TypeFor[net.IP]() { // go-redis stores the raw bytes
		return &form{
			marshal: func(p reflect.Value) ([]byte, error) { return p.Elem().Bytes(), nil },
			unmarshal: func(p reflect.Value, data []byte) error {
				if len(data) != net.IPv4len && len(data) != net.IPv6len {
					return errors.New("invalid IP address")
				}
				p.Elem().SetBytes(data)
				return nil
			},
		}
	}
	return newForm(t, encoding.BinaryMarshaler.MarshalBinary, encoding.BinaryUnmarshaler.UnmarshalBinary)
}

func (f *form) complete() bool { return f.marshal != nil && f.unmarshal != nil }

// guess unmarshals text that may be in a different encoding, and recovers if the method panics on
// it. It returns a pointer to a new t, and whether that value marshals back to exactly text.
func (f *form) guess(t reflect.Type, text string) (p reflect.Value, exact bool, err error) {
	p = reflect.New(t)
	err = panics.Catch("unmarshal", func() error { return f.unmarshal(p, []byte(text)) })
	if err == nil && f.marshal != nil {
		again, ok := f.try(p)
		exact = ok && again == text
	}
	return p, exact, err
}

// try marshals a value that may be invalid. ok is false if the method fails or panics.
func (f *form) try(p reflect.Value) (text string, ok bool) {
	err := panics.Catch("marshal", func() error { data, err := f.marshal(p); text = string(data); return err })
	return text, err == nil
}

// The plain form of a value is that of its underlying type: a number, text, bytes or a boolean.

// plain returns v as its underlying type, or nil if that is not a number, text, bytes or a boolean.
func plain(v reflect.Value) any {
	switch {
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return v.Uint()
	case v.Kind() == reflect.Float32:
		return float32(v.Float())
	case v.Kind() == reflect.Float64:
		return v.Float()
	case v.Kind() == reflect.String:
		return v.String()
	case v.Kind() == reflect.Bool:
		return v.Bool()
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return v.Bytes()
	}
	return nil
}

var errNoUnmarshal = errors.New("it needs a method UnmarshalText")

func parsePlain(v reflect.Value, text string) (err error) {
	switch plain(v).(type) {
	case int64:
		var n int64
		n, err = strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
	case uint64:
		var n uint64
		n, err = strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(n)
	case float32, float64:
		var n float64
		n, err = strconv.ParseFloat(text, v.Type().Bits())
		v.SetFloat(n)
	case string:
		v.SetString(text)
	case bool:
		var b bool
		b, err = strconv.ParseBool(text)
		v.SetBool(b)
	case []byte:
		v.SetBytes([]byte(text))
	default:
		err = errNoUnmarshal
	}
	return err
}

// exactPlain returns the value of type t that is stored as exactly text if its marshal methods are
// ignored. ok is false if there is none.
func exactPlain(t reflect.Type, text string) (v reflect.Value, ok bool) {
	v = reflect.New(t).Elem()
	return v, parsePlain(v, text) == nil && textOf(plain(v)) == text
}

// textOf returns the text that the server receives for arg, or "" if arg cannot be sent.
func textOf(arg any) string {
	encoded, _ := resp.AppendArg(nil, arg)
	r := resp.NewReader(encoded)
	text, _ := r.Text()
	return text
}
