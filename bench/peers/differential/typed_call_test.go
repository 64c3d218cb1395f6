package differential

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fdengine/fullduplex/redis"
)

// typedCase describes a call of a typed command method on both clients, whose results are compared.
// By default, go-redis is called with the same method name and arguments.
type typedCase struct {
	methods, theirName string
	args, theirArgs    []any
	unordered          bool
	unit               time.Duration // unit of the integers that go-redis returns for times
	only               string        // if set, names the only initial data set on which the case runs
}

func on(methods string, args ...any) typedCase {
	return typedCase{methods: methods, args: args, theirArgs: args}
}

// vs sets the go-redis method to compare with, and its arguments. An empty name keeps the default
// method.
func (k typedCase) vs(name string, args ...any) typedCase {
	k.theirName, k.theirArgs = name, args
	return k
}

// raw makes the case send command through Do in go-redis. Use it where go-redis lacks the method or
// hides null replies.
func (k typedCase) raw(command string) typedCase {
	k = k.vs("Do")
	for word := range strings.FieldsSeq(command) {
		k.theirArgs = append(k.theirArgs, word)
	}
	return k
}

func (k typedCase) anyOrder() typedCase             { k.unordered = true; return k }
func (k typedCase) in(unit time.Duration) typedCase { k.unit = unit; return k }
func (k typedCase) when(state string) typedCase     { k.only = state; return k }

func callWith(method reflect.Value, args []any) []reflect.Value {
	in, t := make([]reflect.Value, len(args)), method.Type()
	for i, arg := range args {
		to := t.In(min(i, t.NumIn()-1))
		if t.IsVariadic() && i >= t.NumIn()-1 {
			to = to.Elem()
		}
		in[i] = convertArg(reflect.ValueOf(arg), to)
	}
	return method.Call(in)
}

// convertArg converts v to the type to. Structs are converted field by field, matched by name.
func convertArg(v reflect.Value, to reflect.Type) reflect.Value {
	out := reflect.New(to).Elem()
	switch {
	case !v.IsValid():
	case v.CanConvert(to):
		return v.Convert(to)
	case to.Kind() == reflect.Pointer:
		out.Set(reflect.New(to.Elem()))
		out.Elem().Set(convertArg(v, to.Elem()))
	case to.Kind() == reflect.Slice:
		for _, e := range v.Seq2() {
			out = reflect.Append(out, convertArg(e, to.Elem()))
		}
	default:
		for f, value := range v.Fields() {
			if field := out.FieldByName(f.Name); !value.IsZero() {
				field.Set(convertArg(value, field.Type()))
			}
		}
	}
	return out
}

// callTheirs calls go-redis and returns its result as a list of strings for comparison. It adapts
// the result to the type that this library's method returns.
func (k typedCase) callTheirs(ctx context.Context, peer *goredis.Client, name string, ours reflect.Type) []string {
	method := reflect.ValueOf(peer).MethodByName(cmp.Or(k.theirName, strings.TrimSuffix(name, "Bytes")))
	out := callWith(method, append([]any{ctx}, k.theirArgs...))[0].MethodByName("Result").Call(nil)
	switch {
	case ours == reflect.TypeFor[error]():
		out = out[len(out)-1:]
	case ours.Kind() == reflect.Func:
		out = slices.Delete(out, 1, 2) // drop the scan cursor
	}
	tokens := k.tokens(out)
	if ours.Kind() == reflect.Bool {
		tokens[0] = cmp.Or(map[string]string{"OK": "1", "nil": "0", "NOKEY": "0"}[tokens[0]], tokens[0])
	}
	return tokens
}

// tokens flattens a call's results into strings for comparison. If the result is an iterator, it
// consumes it.
func (k typedCase) tokens(out []reflect.Value) (tokens []string) {
	values, failure := out[:len(out)-1], out[len(out)-1]
	if seq := failure; seq.Kind() == reflect.Func {
		for v, err := range seq.Seq2() {
			values, failure = append(values, v), err
		}
	}
	if err, _ := failure.Interface().(error); err != nil {
		text, _, _ := strings.Cut(strings.ToLower(strings.TrimPrefix(err.Error(), "redis: ")), " '") // drop the quoted command name
		return []string{text}
	}
	for _, v := range values {
		tokens = append(tokens, k.flatten(v)...)
	}
	if k.unordered {
		slices.Sort(tokens)
	}
	return tokens
}

// uncompared are fields that depend on the clock, or that only one client has.
var uncompared = strings.Fields(`Idle Inactive MillisElapsedFromDelivery DeliveredCount Deliveries MatchString MatchLen
	Running IDMPDuration IDMPMaxSize PIDsTracked IIDsTracked IIDsAdded IIDsDuplicates`)

func (k typedCase) flatten(v reflect.Value) (tokens []string) {
	if !v.IsValid() {
		return []string{"nil"}
	}
	switch x := v.Interface().(type) {
	case []byte:
		return []string{string(x)}
	case bool:
		return []string{map[bool]string{false: "0", true: "1"}[x]}
	case redis.Reply:
		value, _ := x.Any()
		return k.flatten(reflect.ValueOf(value))
	case time.Time:
		if x.IsZero() {
			return []string{"forever"}
		}
		return k.flatten(reflect.ValueOf(time.Duration(x.UnixNano())))
	case time.Duration:
		return []string{cmp.Or(map[time.Duration]string{-2: "nil", -1: "forever", redis.Forever: "forever"}[x], x.Round(10*time.Minute).String())}
	case int64:
		if k.unit != 0 {
			return k.flatten(reflect.ValueOf(max(time.Duration(x), time.Duration(x)*k.unit)))
		}
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return k.flatten(v.Elem())
	case reflect.Slice:
		for _, e := range v.Seq2() {
			tokens = append(tokens, k.flatten(e)...)
		}
	case reflect.Map:
		for key, e := range v.Seq2() {
			tokens = append(tokens, fmt.Sprint(key, k.flatten(e)))
		}
		slices.Sort(tokens)
	case reflect.Struct:
		if valid := v.FieldByName("Valid"); valid.IsValid() && !valid.Bool() {
			return []string{"nil"}
		}
		for f, e := range v.Fields() {
			switch {
			case !f.IsExported() || f.Name == "Valid" || slices.Contains(uncompared, f.Name):
			case v.Type().Name() == "XInfoStream":
				// Include the field names: the two clients order these fields differently.
				tokens = append(tokens, fmt.Sprint(f.Name, k.flatten(e)))
			default:
				tokens = append(tokens, k.flatten(e)...)
			}
		}
	default:
		return []string{fmt.Sprint(v)}
	}
	return tokens
}
