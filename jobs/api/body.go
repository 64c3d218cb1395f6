package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/fdengine/fullduplex/jobs/internal/timestamp"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	envelope = 64 << 10                       // bytes allowed in a body for the fields other than the payload
	maxBody  = wire.MaxPayload*4/3 + envelope // fits the largest payload in base64
)

var errEncoded = errors.New("the body has a Content-Encoding: send it uncompressed")

// decode reads the body, one JSON object, into a struct. A query parameter of the route supplies the
// field of the same name.
func decode[T any](r *http.Request) (v T, err error) {
	body := trimJSON(bodyOf(r))
	switch encoding := r.Header.Get("Content-Encoding"); {
	case len(body) == 0:
		return v, bad(errors.New("the body is empty: want a JSON object"))
	case json.Valid(body):
		return decodeObject[T](body, r.URL.Query())
	case encoding != "" && !strings.EqualFold(encoding, "identity"):
		return v, errEncoded
	}
	return v, bad(fmt.Errorf("JSON body: %w", json.Unmarshal(body, new(json.RawMessage))))
}

func trimJSON(body []byte) []byte {
	return bytes.Trim(bytes.TrimPrefix(body, []byte("\ufeff")), " \t\r\n")
}

// decodeObject decodes object, which must be valid JSON, into a struct. Query parameters supply
// further fields. It refuses unknown fields, and fields given twice with different values. As in
// package json, field names are case-insensitive.
func decodeObject[T any](object []byte, query url.Values) (v T, err error) {
	if object[0] != '{' {
		return v, bad(fmt.Errorf("JSON body: got %s, want an object", jsonKind(object)))
	}
	target, fields := reflect.ValueOf(&v).Elem(), fieldsOf(reflect.TypeFor[T]())
	var given uint64 // bit set of the fields assigned so far
	set := func(f field, fill func(reflect.Value) error) error {
		into := target.FieldByIndex(f.index)
		if given&f.bit == 0 {
			given |= f.bit
			return fill(into)
		}
		again := reflect.New(into.Type()).Elem()
		if err := fill(again); err != nil || reflect.DeepEqual(again.Interface(), into.Interface()) {
			return err
		}
		return errTwice(f.name)
	}
	for name, value := range members(object) {
		f, known := fields[strings.ToLower(name)]
		if !known {
			return v, bad(fmt.Errorf("unknown field %.40q", name))
		}
		if err := set(f, func(into reflect.Value) error { return f.fromJSON(into, value) }); err != nil {
			return v, bad(err)
		}
	}
	for name := range query {
		if f, known := fields[name]; known && query.Get(name) != "" {
			if err := set(f, func(into reflect.Value) error { return f.fromQuery(into, query.Get(name)) }); err != nil {
				return v, bad(err)
			}
		}
	}
	return v, nil
}

// field describes one JSON field of a request struct.
type field struct {
	name  string
	index []int
	bit   uint64
}

var fieldCache sync.Map // caches fieldsOf by reflect.Type

func fieldsOf(t reflect.Type) map[string]field {
	if cached, ok := fieldCache.Load(t); ok {
		return cached.(map[string]field)
	}
	fields := map[string]field{}
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			fields[name] = field{name, f.Index, 1 << len(fields)}
		}
	}
	fieldCache.Store(t, fields)
	return fields
}

func (f field) fromJSON(into reflect.Value, value []byte) error {
	if isKey := f.name == "id" || f.name == "queue" || f.name == "queues" || f.name == "request_id"; isKey && !isUnicode(value) {
		return fmt.Errorf("%s is not valid UTF-8", f.name) // decoding replaces invalid characters, which could make two different ids or names equal
	}
	switch t := into.Type(); {
	case t == reflect.TypeFor[json.RawMessage]():
		into.SetBytes(value)
	case t == reflect.TypeFor[rawText]() && value[0] == '"':
		into.SetString(unquoteRaw(value))
	case t == reflect.TypeFor[string]() && value[0] == '"' && utf8.Valid(value):
		into.SetString(unquote(value))
	case (t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[*time.Time]()) && value[0] == '"':
		parsed, err := timestamp.Parse(unquote(value))
		if err != nil {
			return fmt.Errorf("time %.40q: %w", unquote(value), err)
		}
		if t.Kind() == reflect.Pointer {
			into.Set(reflect.ValueOf(&parsed))
		} else {
			into.Set(reflect.ValueOf(parsed))
		}
	default:
		return f.explain(json.Unmarshal(value, into.Addr().Interface()))
	}
	return nil
}

// unescapedSign matches a time whose zone offset has a space in place of +, as happens when + is
// not escaped in a query.
var unescapedSign = regexp.MustCompile(`(:[\d.,]+ ?) (\d\d(?::?\d\d)?)$`)

func (f field) fromQuery(into reflect.Value, value string) error {
	switch {
	case into.Kind() == reflect.String:
		into.SetString(value)
		return nil
	case into.Type() == reflect.TypeFor[time.Time]():
		value = strconv.Quote(unescapedSign.ReplaceAllString(value, "$1+$2"))
	}
	if value == "null" || !json.Valid([]byte(value)) {
		return fmt.Errorf("%s is %.32q: want %s", f.name, value, jsonType(into.Type()))
	}
	return f.fromJSON(into, []byte(value))
}

// isUnicode reports whether a value's strings have neither invalid UTF-8 nor half a surrogate pair.
func isUnicode(value []byte) bool {
	if !utf8.Valid(value) {
		return false
	}
	escaped := func(i int, low, high uint64) bool {
		if i+6 > len(value) || value[i] != '\\' || value[i+1] != 'u' {
			return false
		}
		n, _ := strconv.ParseUint(string(value[i+2:i+6]), 16, 16)
		return low <= n && n <= high
	}
	for i := 0; i < len(value); i++ {
		switch {
		case value[i] != '\\':
		case escaped(i, 0xd800, 0xdbff) && escaped(i+6, 0xdc00, 0xdfff):
			i += 11
		case escaped(i, 0xd800, 0xdfff):
			return false
		default:
			i++
		}
	}
	return true
}

// explain rewrites a JSON decoding error of field f for the client, without Go's type names.
func (f field) explain(err error) error {
	if e, ok := errors.AsType[base64.CorruptInputError](err); ok {
		return fmt.Errorf("%s: %w", f.name, e)
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s: got %.40s, want %s", f.name, e.Value, jsonType(e.Type))
	}
	if err != nil {
		return fmt.Errorf("%s: %.200s", f.name, err)
	}
	return nil
}

// jsonKind returns the name of a valid JSON value's type, such as "array".
func jsonKind(value []byte) string {
	switch value[0] {
	case '{':
		return "object"
	case '[':
		return "array"
	case '"':
		return "string"
	case 'n':
		return "null"
	case 't', 'f':
		return "bool"
	}
	return "number"
}

// jsonType describes the JSON value that a field of type t accepts, for error messages.
func jsonType(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return jsonType(t.Elem())
	case t == reflect.TypeFor[json.Number]():
		return "a decimal string"
	case kind == reflect.String, t == reflect.TypeFor[[]byte](), t == reflect.TypeFor[time.Time]():
		return "a string"
	case kind == reflect.Bool:
		return "true or false"
	case kind == reflect.Slice:
		return "an array"
	case kind == reflect.Float64:
		return "a number"
	}
	return "an integer"
}
