// Package largest tests options structs with durations that overflow in careless arithmetic. It
// finds the fields by reflection, so that a new option is covered.
package largest

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"
)

// The values are the largest, which code may treat as "no limit", its neighbor, and those that
// overflow when multiplied by 2 or by 9.
var values = []time.Duration{math.MaxInt64, math.MaxInt64 - 1, math.MaxInt64/2 + 1, math.MaxInt64 / 8}

// Durations runs a subtest for each exported duration of the struct base, also in nested structs,
// and each of several large values. test gets a copy of base with that field set, and its name.
func Durations[O any](t *testing.T, base O, test func(t *testing.T, o O, field string)) {
	fields := durationFields(reflect.TypeFor[O](), nil)
	if len(fields) == 0 {
		t.Fatalf("%T has no duration", base)
	}
	for _, f := range fields {
		for _, d := range values {
			o := base
			reflect.ValueOf(&o).Elem().FieldByIndex(f.Index).SetInt(int64(d))
			t.Run(fmt.Sprint(f.Name, "=", d), func(t *testing.T) { test(t, o, f.Name) })
		}
	}
}

func durationFields(of reflect.Type, path []int) (found []reflect.StructField) {
	for f := range of.Fields() {
		f.Index = slices.Concat(path, f.Index)
		switch {
		case !f.IsExported():
		case f.Type == reflect.TypeFor[time.Duration]():
			found = append(found, f)
		case f.Type.Kind() == reflect.Struct:
			found = append(found, durationFields(f.Type, f.Index)...)
		}
	}
	return found
}
