package structs

import (
	"fmt"
	"reflect"
	"slices"
)

// addedFields returns the index paths of the fields that promoted marshal methods may ignore. These
// are all fields of t, and recursively those of embedded types that also embed a marshaler. index
// is the path of t itself. It returns nil if t embeds no marshaler.
func addedFields(t reflect.Type, index []int) (added [][]int) {
	embeds := false
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		f, at := t.Field(i), append(slices.Clip(index), i)
		if f.Anonymous && marshals(f.Type) {
			embeds, added = true, append(added, addedFields(f.Type, at)...)
		}
		added = append(added, at)
	}
	if !embeds {
		return nil
	}
	return added
}

func marshals(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return textForm(t).marshal != nil || binaryForm(t).marshal != nil
}

// keepAdded returns the string to store for the addressable v, a struct that embeds a marshaler and
// adds fields of its own (c.added). That is normally the text argument, v's usual encoding. If that
// encoding loses an added field and the other one (text or binary) keeps it, the other is used.
// Reflection cannot distinguish promoted methods from declared ones, so keepAdded compares the
// fields that each encoding restores.
func (c *codec) keepAdded(v reflect.Value, text string) (string, error) {
	usual, _, _ := c.write.guess(c.t, text)
	dropped := slices.DeleteFunc(slices.Clone(c.added), func(at []int) bool { return !isSet(v, at) || isSet(usual, at) })
	if len(dropped) == 0 {
		return text, nil
	}
	otherText, ok := c.read[1].try(v.Addr())
	if !ok {
		return text, nil
	}
	other, _, err := c.read[1].guess(c.t, otherText)
	kept := slices.IndexFunc(dropped, func(at []int) bool { return isSet(other, at) })
	if err != nil || kept < 0 {
		return text, nil
	}
	if back := reflect.New(c.t).Elem(); c.decode(back, otherText) != nil || !isSet(back, dropped[kept]) {
		return "", fmt.Errorf("%v would lose its field %s: it needs its own MarshalText and UnmarshalText", c.t, c.t.FieldByIndex(dropped[kept]).Name)
	}
	return otherText, nil
}

// isSet reports whether the field at index of a struct, or of a pointer to one, is not zero.
func isSet(v reflect.Value, index []int) bool {
	return !reflect.Indirect(v).FieldByIndex(index).IsZero()
}
