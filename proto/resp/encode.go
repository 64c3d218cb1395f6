package resp

import (
	"encoding"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"time"
)

// The Append functions encode requests, which are arrays of bulk strings in both RESP2 and RESP3.
// They append to dst and return the result, keep no reference to their arguments, and allocate only
// when dst must grow.

// AppendArrayHeader appends the header of a request with n arguments, including the command's name.
func AppendArrayHeader(dst []byte, n int) []byte { return appendHeader(dst, '*', n) }

// AppendBulk appends b as one argument.
func AppendBulk(dst, b []byte) []byte {
	dst = append(appendHeader(dst, '$', len(b)), b...)
	return append(dst, '\r', '\n')
}

// AppendBulkString appends s as one argument.
func AppendBulkString(dst []byte, s string) []byte {
	dst = append(appendHeader(dst, '$', len(s)), s...)
	return append(dst, '\r', '\n')
}

// AppendBulkInt appends n as one argument in decimal.
func AppendBulkInt(dst []byte, n int64) []byte {
	var b [20]byte
	return AppendBulk(dst, strconv.AppendInt(b[:0], n, 10))
}

// AppendBulkUint appends n as one argument in decimal.
func AppendBulkUint(dst []byte, n uint64) []byte {
	var b [20]byte
	return AppendBulk(dst, strconv.AppendUint(b[:0], n, 10))
}

// AppendBulkFloat appends f as one argument, with the fewest digits that parse back to the same
// float64. Like JSON, it uses an exponent only for magnitudes of at least 1e21 or below 1e-6. So a
// whole number, such as one decoded from JSON, is also a valid integer for the server.
func AppendBulkFloat(dst []byte, f float64) []byte { return appendFloat(dst, f, 64) }

func appendFloat(dst []byte, f float64, bits int) []byte {
	format := byte('f')
	if abs := math.Abs(f); abs == 0 {
		f = 0 // a server rejects -0 as an integer
	} else if abs < 1e-6 || abs >= 1e21 {
		format = 'e'
	}
	var b [32]byte
	return AppendBulk(dst, strconv.AppendFloat(b[:0], f, format, -1, bits))
}

func appendHeader(dst []byte, t byte, n int) []byte {
	switch {
	case n < 10:
		return append(dst, t, '0'+byte(n), '\r', '\n')
	case n < 100:
		return append(dst, t, '0'+byte(n/10), '0'+byte(n%10), '\r', '\n')
	case n < 1000:
		return append(dst, t, '0'+byte(n/100), '0'+byte(n/10%10), '0'+byte(n%10), '\r', '\n')
	}
	dst = strconv.AppendInt(append(dst, t), int64(n), 10)
	return append(dst, '\r', '\n')
}

// AppendCommand appends a whole request. An argument may be a string, []byte, bool (sent as 1 or
// 0), encoding.BinaryMarshaler, or any type based on a string, integer or float, such as
// json.Number.
//
// Anything else is an error, and dst is returned unchanged. That includes nil, because the protocol
// has no null argument, and time.Duration and time.Time, because their unit depends on the command.
// The error names the argument's position and type, never its value.
func AppendCommand(dst []byte, args ...any) ([]byte, error) {
	if len(args) == 0 {
		return dst, fmt.Errorf("resp: a command needs a name")
	}
	out := AppendArrayHeader(dst, len(args))
	for i, a := range args {
		var err error
		if out, err = AppendArg(out, a); err != nil {
			return dst, fmt.Errorf("resp: argument %d: %w", i, err)
		}
	}
	return out, nil
}

// AppendArg appends one argument of any type that [AppendCommand] accepts.
func AppendArg(dst []byte, arg any) ([]byte, error) {
	switch v := arg.(type) {
	case string:
		return AppendBulkString(dst, v), nil
	case []byte:
		return AppendBulk(dst, v), nil
	case int:
		return AppendBulkInt(dst, int64(v)), nil
	case int64:
		return AppendBulkInt(dst, v), nil
	case float64:
		return AppendBulkFloat(dst, v), nil
	case bool:
		if v {
			return AppendBulkString(dst, "1"), nil
		}
		return AppendBulkString(dst, "0"), nil
	case nil:
		return dst, fmt.Errorf("nil cannot be sent")
	case time.Duration:
		return dst, fmt.Errorf("a time.Duration has no unit on the wire: pass seconds or milliseconds as the command wants")
	case time.Time:
		return dst, fmt.Errorf("a time.Time has no form on the wire: pass Unix seconds or milliseconds, or text")
	case encoding.BinaryMarshaler:
		b, err := v.MarshalBinary()
		if err != nil {
			return dst, fmt.Errorf("%T: %w", arg, err)
		}
		return AppendBulk(dst, b), nil
	case error:
		return dst, fmt.Errorf("an error cannot be sent: pass its text")
	}
	switch v := reflect.ValueOf(arg); {
	case v.CanInt():
		return AppendBulkInt(dst, v.Int()), nil
	case v.CanUint():
		return AppendBulkUint(dst, v.Uint()), nil
	case v.CanFloat():
		return appendFloat(dst, v.Float(), v.Type().Bits()), nil
	case v.Kind() == reflect.String:
		return AppendBulkString(dst, v.String()), nil
	}
	return dst, fmt.Errorf("%T cannot be sent", arg)
}
