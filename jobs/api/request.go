package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

const (
	envelope = 64 << 10                       // room for the fields beside the payload
	maxBody  = wire.MaxPayload*4/3 + envelope // fits the largest payload in base64
)

// bad marks an error as the client's.
func bad(err error) error { return badRequest{err} }

type badRequest struct{ error }

func (e badRequest) Unwrap() []error { return []error{e.error, wire.Invalid} }

// decode reads one JSON object without unknown fields. It consumes the whole body, because only
// then does net/http watch for the client to disconnect.
func decode[T any](r *http.Request) (v T, err error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return v, bad(err)
	}
	d := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(body, []byte("\ufeff"))))
	d.DisallowUnknownFields()
	if err := d.Decode(&v); err != nil {
		return v, bad(explainJSON(err))
	}
	if _, err := d.Token(); err != io.EOF {
		return v, bad(errors.New("unexpected data after the JSON object"))
	}
	return v, nil
}

// explainJSON restates a decoding error without Go's type names and time layouts.
func explainJSON(err error) error {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		field := e.Field[strings.LastIndexByte(e.Field, '.')+1:] // the path names embedded structs
		return fmt.Errorf("%s: got %.40s, want %s", cmp.Or(field, "JSON body"), e.Value, jsonType(e.Type))
	}
	if e, ok := errors.AsType[*time.ParseError](err); ok {
		return fmt.Errorf("time %.40q: want RFC 3339, such as 2030-01-31T08:00:00Z", e.Value)
	}
	if errors.Is(err, io.EOF) {
		return errors.New("the body is empty: want a JSON object")
	}
	return fmt.Errorf("JSON body: %w", err)
}

// jsonType names the JSON form of a request or of one of its fields.
func jsonType(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.String, t == reflect.TypeFor[[]byte](), t == reflect.TypeFor[time.Time]():
		return "a string"
	case kind == reflect.Bool:
		return "true or false"
	case kind == reflect.Slice:
		return "an array"
	case kind == reflect.Struct:
		return "an object"
	}
	return "an integer"
}

// strictQuery rejects malformed, unknown and repeated parameters. Ignoring a mistyped filter would
// change the wrong jobs.
func strictQuery(r *http.Request, known ...string) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, bad(err)
	}
	for name, values := range query {
		if !slices.Contains(known, name) || len(values) > 1 {
			return nil, bad(fmt.Errorf("unknown or repeated query parameter %.32q", name))
		}
	}
	return query, nil
}

// millis is a duration in JSON.
type millis int64

func toMillis(d time.Duration) millis { return millis(d.Milliseconds()) }

// check must precede duration, which can overflow.
func (m millis) check(field string, most time.Duration) error {
	if m < 0 || m > toMillis(most) {
		return bad(fmt.Errorf("%s is %d: want 0 to %d", field, m, toMillis(most)))
	}
	return nil
}

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

// either returns the bytes of a field that has a plain and a base64 form.
func either(field string, plain, decoded []byte) ([]byte, error) {
	switch {
	case decoded == nil:
		return plain, nil
	case len(plain) > 0:
		return nil, bad(fmt.Errorf("give %s or %[1]s_base64, not both", field))
	}
	return decoded, nil
}
