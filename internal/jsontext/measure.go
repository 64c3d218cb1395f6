package jsontext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
)

// MeasureArray returns a lower bound on the size of values as JSON, without encoding them. It stops once the
// size exceeds limit. It fails if a value is nested more than [MaxDepth] levels deep, or misuses the option
// embed. What a type's own method encodes counts as one byte.
func MeasureArray(values []any, limit int) (size int, err error) {
	if len(values) == 0 {
		return 0, nil
	}
	return measure(limit, func(m meter) meter { m.array(values, MaxDepth); return m })
}

// MeasureObject is like MeasureArray, for an object.
func MeasureObject(values map[string]any, limit int) (size int, err error) {
	if len(values) == 0 {
		return 0, nil
	}
	return measure(limit, func(m meter) meter { m.object(values, MaxDepth); return m })
}

func measure(limit int, walk func(meter) meter) (size int, err error) {
	const longestEscape = len(`\u0000`)
	m := walk(meter{limit: int64(limit)})
	if !m.stopped() && m.size*int64(longestEscape) > m.limit {
		m = walk(meter{limit: m.limit, escapes: true})
	}
	if m.misused != nil {
		return 0, fmt.Errorf("%v misuses the option embed, which is for structs, and for one map with string keys or "+
			"json.RawMessage, without marshal methods: remove it from the other fields", m.misused)
	}
	if m.tooDeep {
		return 0, withDepth(errDepth, MaxDepth)
	}
	return int(min(m.size, m.limit+1)), nil
}

// meter adds up the size of values. The argument levels of its methods is as for the functions that append.
type meter struct {
	size, limit int64
	escapes     bool // read each text to count its escapes
	tooDeep     bool
	misused     reflect.Type // a struct whose shape has misusesEmbed

	// large has the size of each large part. A small value can refer to one part so often that a walk
	// up to the limit would take seconds.
	large map[reference]int64
}

func (m *meter) stopped() bool { return m.size > m.limit || m.tooDeep || m.misused != nil }

func (m *meter) text(s string) {
	m.size += int64(len(s) + len(`""`))
	for i := 0; m.escapes && i < len(s); i++ {
		switch c := s[i]; {
		case c >= ' ' && c != '"' && c != '\\':
		case strings.IndexByte("\"\\\b\f\n\r\t", c) >= 0:
			m.size++
		default:
			m.size += int64(len(`u0000`))
		}
	}
}

// open counts the brackets and commas of an array or object, and reports whether to measure its members.
func (m *meter) open(members, levels int) bool {
	m.tooDeep = m.tooDeep || levels < 0
	m.size += int64(members + 1)
	return !m.stopped()
}

func (m *meter) array(values []any, levels int) {
	m.open(len(values), levels)
	for i := 0; i < len(values) && !m.stopped(); i++ {
		m.value(values[i], levels)
	}
}

func (m *meter) object(values map[string]any, levels int) {
	m.open(len(values), levels)
	for name, value := range values {
		if m.stopped() {
			return
		}
		m.text(name)
		m.value(value, levels)
	}
}

func (m *meter) value(value any, levels int) {
	switch v := value.(type) {
	case string:
		m.text(v)
	case nil, int, int64, float64, bool:
		m.size++
	case json.RawMessage:
		m.size += int64(len(v))
	case []any:
		if v != nil {
			m.once(reflect.ValueOf(value), func() { m.array(v, levels-1) })
		}
	case map[string]any:
		if v != nil {
			m.once(reflect.ValueOf(value), func() { m.object(v, levels-1) })
		}
	default:
		m.typed(reflect.ValueOf(value), levels, 0)
	}
}

// once measures the target of a pointer, map or slice with walk, unless its size is known.
func (m *meter) once(v reflect.Value, walk func()) {
	const largeFrom = 4 << 10
	if m.size < 16*largeFrom {
		walk()
		return
	}

	r := reference{address: v.Pointer(), of: v.Type()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	if size, ok := m.large[r]; ok {
		m.size += size
		return
	}

	before := m.size
	walk()
	if m.size-before >= largeFrom {
		if m.large == nil {
			m.large = map[reference]int64{}
		}
		m.large[r] = m.size - before
	}
}

// typed measures what encoding/json encodes of v. hops is the number of pointers and interfaces since
// the last level of nesting. A cycle of those counts as too deep, since encoding/json does not detect it.
func (m *meter) typed(v reflect.Value, levels, hops int) {
	const maxHops = 1000
	m.tooDeep = m.tooDeep || hops > maxHops
	if !v.IsValid() || m.stopped() {
		return
	}
	t := v.Type()
	if t == reflect.TypeFor[json.RawMessage]() {
		m.compacted(v.Bytes())
		return
	}
	if t == reflect.TypeFor[json.Number]() {
		m.size += int64(v.Len())
		return
	}
	shape := shapeOf(t)
	if shape.custom || shape.customByAddress && v.CanAddr() {
		m.size++
		return
	}

	switch kind := v.Kind(); {
	case shape.misusesEmbed:
		m.misused = t
	case kind == reflect.String:
		m.text(v.String())
	case kind == reflect.Interface:
		m.typed(v.Elem(), levels, hops+1)
	case kind == reflect.Struct:
		if m.open(0, levels-1) {
			m.fields(v, shape, levels-1)
		}
	case kind == reflect.Array:
		m.elements(v, levels-1)
	case kind != reflect.Pointer && kind != reflect.Slice && kind != reflect.Map || v.IsNil():
		m.size++
	case kind == reflect.Pointer:
		m.once(v, func() { m.typed(v.Elem(), levels, hops+1) })
	case kind == reflect.Map:
		m.once(v, func() { m.entries(v, levels-1) })
	case t.Elem().Kind() == reflect.Uint8: // base64
		m.size += int64(v.Len()) * 4 / 3
	default:
		m.once(v, func() { m.elements(v, levels-1) })
	}
}

func (m *meter) elements(v reflect.Value, levels int) {
	m.open(v.Len(), levels)
	if kind := v.Type().Elem().Kind(); kind <= reflect.Float64 { // a boolean or a number
		m.size += int64(v.Len())
		return
	}
	for i := 0; i < v.Len() && !m.stopped(); i++ {
		m.typed(v.Index(i), levels, 0)
	}
}

func (m *meter) entries(v reflect.Value, levels int) {
	m.open(v.Len(), levels)
	for entry := v.MapRange(); !m.stopped() && entry.Next(); {
		m.typed(entry.Key(), levels, 0)
		m.typed(entry.Value(), levels, 0)
	}
}

func (m *meter) fields(v reflect.Value, s *shape, levels int) {
	for _, f := range s.fields {
		field, err := v.FieldByIndexErr(f.path) // fails at an embedded nil pointer
		switch {
		case err != nil, f.optional && isEmpty(field):
		case f.name == "":
			m.size-- // it shares its braces with the struct
			m.typed(field, levels+1, 0)
		default:
			m.size += int64(len(f.name) + len(`"":`))
			m.typed(field, levels, 0)
		}
	}
}

// compacted counts JSON from which encoding/json removes the white space.
func (m *meter) compacted(text []byte) {
	m.size += int64(len(text))
	for _, space := range []byte(" \t\r\n") {
		m.size -= int64(bytes.Count(text, []byte{space}))
	}
}

func isEmpty(v reflect.Value) bool {
	kind := v.Kind()
	return v.IsZero() || (kind == reflect.Slice || kind == reflect.Map) && v.Len() == 0
}
