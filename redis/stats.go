package redis

import (
	"reflect"
	"strings"
)

// stats adds up those of all masters.
func (r *router) stats() (sum Stats) {
	for _, c := range r.shards.Load().clients {
		add(reflect.ValueOf(&sum).Elem(), reflect.ValueOf(c.Stats()))
	}
	return sum
}

// addCounters adds the counters of one to s, and none of its gauges.
func (s *Stats) addCounters(one Stats) {
	v := reflect.ValueOf(&one).Elem()
	clearGauges(v)
	add(reflect.ValueOf(s).Elem(), v)
}

// clearGauges zeroes everything but the counters, which are uint64 or maps of it.
func clearGauges(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			clearGauges(v.Field(i))
		}
	case reflect.Uint64, reflect.Map:
	default:
		v.SetZero()
	}
}

// add adds the numbers of a snapshot. Of an age the greater one counts, of texts all that differ.
func add(to, one reflect.Value) {
	switch to.Kind() {
	case reflect.Struct:
		for i := range to.NumField() {
			add(to.Field(i), one.Field(i))
		}
	case reflect.Map:
		if to.IsNil() {
			to.Set(reflect.MakeMap(to.Type()))
		}
		for k, n := range one.Seq2() {
			sum := reflect.New(to.Type().Elem()).Elem()
			if before := to.MapIndex(k); before.IsValid() {
				sum.Set(before)
			}
			add(sum, n)
			to.SetMapIndex(k, sum)
		}
	case reflect.Uint64:
		to.SetUint(to.Uint() + one.Uint())
	case reflect.Int:
		to.SetInt(to.Int() + one.Int())
	case reflect.Int64:
		to.SetInt(max(to.Int(), one.Int()))
	case reflect.String:
		if text := to.String(); text == "" {
			to.Set(one)
		} else if !strings.Contains(text, one.String()) {
			to.SetString(text + ", " + one.String())
		}
	}
}
