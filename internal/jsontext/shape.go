package jsontext

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// shape is what a meter needs to know of a type.
type shape struct {
	custom, customByAddress bool // it has its own method for encoding; its pointer has one
	fields                  []field
	misusesEmbed            bool // encoding/json would silently drop a field with the option embed, or ignore its methods
}

// field is a field of a struct, or of a struct that is embedded in it.
type field struct {
	path     []int // for reflect.Value.FieldByIndex
	of       reflect.Type
	name     string // in JSON; empty for a field with the option embed, unless it is a plain struct
	tagged   bool   // its tag gives the name
	optional bool   // it is omitted if it is empty
	decides  bool   // its own method IsZero can omit it
}

var shapes sync.Map // the *shape of each reflect.Type

func shapeOf(t reflect.Type) *shape {
	if s, ok := shapes.Load(t); ok {
		return s.(*shape)
	}
	s := &shape{custom: t.Kind() != reflect.Interface && isCustom(t), customByAddress: isCustom(reflect.PointerTo(t))}
	if t.Kind() == reflect.Struct {
		s.fields, s.misusesEmbed = encodedFields(t)
	}
	shapes.Store(t, s)
	return s
}

func isCustom(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[jsonv2.MarshalerTo]()) || t.Implements(reflect.TypeFor[json.Marshaler]()) ||
		t.Implements(reflect.TypeFor[encoding.TextAppender]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// encodedFields returns the fields of the struct t that encoding/json is sure to encode, unless they are empty.
// A field hides those of its name that are embedded more deeply, and a struct is not embedded in itself.
func encodedFields(t reflect.Type) (encoded []field, misusesEmbed bool) {
	hidden, opened := map[string]bool{}, map[reflect.Type]bool{}
	for level := []field{{of: t}}; len(level) > 0; {
		var named, embedded []field
		for _, parent := range level {
			opened[parent.of] = true
			named, embedded = appendFields(named, embedded, parent)
		}

		for _, f := range named {
			if !hidden[f.name] && !f.decides && f.winsAmong(named) {
				encoded = append(encoded, f)
			}
		}
		for _, f := range named {
			if f.name == "" && (hidden[""] || !holdsMembers(f.of)) {
				return nil, true
			}
			hidden[f.name] = true
		}
		level = slices.DeleteFunc(embedded, func(f field) bool { return opened[f.of] })
	}
	return encoded, false
}

// holdsMembers reports whether t, or its target, is raw JSON or a plain map with string keys.
func holdsMembers(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t == reflect.TypeFor[json.RawMessage]() ||
		t.Kind() == reflect.Map && isPlain(t) && t.Key().Kind() == reflect.String && isPlain(t.Key())
}

func isPlain(t reflect.Type) bool { return !isCustom(reflect.PointerTo(t)) }

// winsAmong reports whether f is the only field of level with its name, or the only tagged one.
func (f field) winsAmong(level []field) bool {
	return !slices.ContainsFunc(level, func(other field) bool {
		return other.name == f.name && (other.tagged || !f.tagged) && !slices.Equal(other.path, f.path)
	})
}

// appendFields appends the fields of the struct parent that have a name in JSON, and the structs that it embeds.
func appendFields(named, embedded []field, parent field) (_, _ []field) {
	for f := range parent.of.Fields() {
		tag, path := f.Tag.Get("json"), slices.Concat(parent.path, f.Index)
		name, options, _ := strings.Cut(tag, ",")
		target := f.Type
		if target.Kind() == reflect.Pointer {
			target = target.Elem()
		}

		embed := name == "" && f.IsExported() && slices.Contains(strings.Split(options, ","), "embed")
		switch inner := (f.Anonymous || embed && isPlain(target)) && target.Kind() == reflect.Struct; {
		case tag == "-":
		case inner && name == "":
			embedded = append(embedded, field{path: path, of: target})
		case embed:
			named = append(named, field{path: path, of: f.Type, optional: true})
		case inner || f.IsExported():
			named = append(named, field{
				path: path, of: f.Type, name: cmp.Or(name, f.Name), tagged: name != "", optional: strings.Contains(options, "omit"),
				decides: strings.Contains(options, "omitzero") && hasIsZero(f.Type),
			})
		}
	}
	return named, embedded
}

func hasIsZero(t reflect.Type) bool {
	method := reflect.TypeFor[interface{ IsZero() bool }]()
	return t.Implements(method) || reflect.PointerTo(t).Implements(method)
}
