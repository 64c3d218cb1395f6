// Package jsontext encodes the arguments of jobs as JSON. It differs from encoding/json where that
// would change a value silently, and it avoids reflection for the common types.
package jsontext

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"
)

// MaxDepth is how deeply one argument may nest arrays and objects. Ruby's parser stops at 100 levels,
// of which a job and its argument list take two.
const MaxDepth = 98

var (
	errDepth = errors.New("a value is nested too deeply")
	errUTF8  = errors.New("a text is not valid UTF-8")
	errBytes = errors.New("JSON has no bytes; pass a string, or a json.RawMessage for encoded JSON")
)

// AppendArray appends the arguments in values as an array. Each may nest depth levels deep.
func AppendArray(dst []byte, values []any, depth int) ([]byte, error) {
	return AppendArrayFunc(dst, values, depth, nil)
}

// AppendArrayFunc is like AppendArray. If the callback each is not nil, it is called with the JSON
// text of every value that was encoded successfully.
func AppendArrayFunc(dst []byte, values []any, depth int, each func(value []byte)) ([]byte, error) {
	dst, err := appendArray(dst, values, depth, each)
	return dst, withDepth(err, depth)
}

// AppendObject is like AppendArray, for an object with sorted names.
func AppendObject(dst []byte, values map[string]any, depth int) ([]byte, error) {
	return AppendObjectFunc(dst, values, depth, nil)
}

// AppendObjectFunc is like AppendArrayFunc, for an object with sorted names.
func AppendObjectFunc(dst []byte, values map[string]any, depth int, each func(name string, value []byte)) ([]byte, error) {
	dst, err := appendObject(dst, values, depth, each)
	return dst, withDepth(err, depth)
}

// withDepth adds the limit to errDepth.
func withDepth(err error, depth int) error {
	if err == errDepth {
		return fmt.Errorf("a value is nested more than %d levels deep", depth)
	}
	return err
}

// appendArray appends values, each of which may nest levels deep.
func appendArray(dst []byte, values []any, levels int, each func([]byte)) (_ []byte, err error) {
	if levels < 0 {
		return dst, errDepth
	}
	dst = append(dst, '[')
	for i := 0; i < len(values) && err == nil; i++ {
		if i > 0 {
			dst = append(dst, ',')
		}
		start := len(dst)
		dst, err = appendValue(dst, values[i], levels)
		if each != nil && err == nil {
			each(dst[start:])
		}
	}
	return append(dst, ']'), err
}

func appendObject(dst []byte, values map[string]any, levels int, each func(string, []byte)) (_ []byte, err error) {
	if levels < 0 {
		return dst, errDepth
	}
	if len(values) == 0 {
		return append(dst, "{}"...), nil
	}
	names := slices.AppendSeq(make([]string, 0, 16), maps.Keys(values))
	slices.Sort(names)
	separator := byte('{')
	for _, name := range names {
		if !utf8.ValidString(name) {
			return dst, errUTF8
		}
		dst = append(AppendString(append(dst, separator), name), ':')
		start := len(dst)
		if dst, err = appendValue(dst, values[name], levels); err != nil {
			return dst, err
		}
		if each != nil {
			each(name, dst[start:])
		}
		separator = ','
	}
	return append(dst, '}'), nil
}

func appendValue(dst []byte, value any, levels int) ([]byte, error) {
	switch v := value.(type) {
	case string:
		if !utf8.ValidString(v) {
			return dst, errUTF8
		}
		return AppendString(dst, v), nil
	case int:
		return strconv.AppendInt(dst, int64(v), 10), nil
	case int64:
		return strconv.AppendInt(dst, v, 10), nil
	case float64:
		return appendFloat(dst, v, 64)
	case float32:
		return appendFloat(dst, float64(v), 32)
	case []byte:
		return dst, errBytes
	case json.RawMessage:
		if v != nil {
			return append(dst, v...), check(v, levels)
		}
	case []any:
		if v != nil {
			return appendArray(dst, v, levels-1, nil)
		}
	case map[string]any:
		if v != nil {
			return appendObject(dst, v, levels-1, nil)
		}
	}
	text, err := json.Marshal(value)
	if err != nil {
		return dst, err
	}
	if hasReplacement(text) && holdsInvalidText(value) {
		return dst, errUTF8
	}
	return append(dst, text...), check(text, levels)
}

// appendFloat appends f with a decimal point or an exponent, so that Python and Ruby read a float.
func appendFloat(dst []byte, f float64, bits int) ([]byte, error) {
	if math.IsInf(f, 0) || math.IsNaN(f) {
		return dst, fmt.Errorf("JSON has no number %v", f)
	}
	start := len(dst)
	dst = strconv.AppendFloat(dst, f, 'g', -1, bits)
	if !bytes.ContainsAny(dst[start:], ".e") {
		dst = append(dst, ".0"...)
	}
	return dst, nil
}
