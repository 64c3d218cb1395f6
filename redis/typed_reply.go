package redis

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Reply is the result of a script or of [Pipeline.Do], whose type only the caller knows. Its
// methods work like those of [Cmd]. For the zero Reply they return ErrNoReply.
type Reply struct{ frame []byte }

// NewReply returns the Reply of a server that answered with value, for test doubles. value is a
// string, []byte, integer, float, bool, nil for a null, *ServerError, or a slice of such values or a
// map of them with string keys. Any other type is ErrInvalidArgument.
func NewReply(value any) (Reply, error) {
	frame, err := appendReply(nil, value, 0)
	if err != nil {
		return Reply{}, fmt.Errorf("%w for NewReply: %w", ErrInvalidArgument, err)
	}
	return Reply{frame}, nil
}

// maxReplyDepth limits the nesting in NewReply, so that a cyclic value fails instead of recursing
// forever.
const maxReplyDepth = 64

// appendReply encodes value in RESP3.
func appendReply(dst []byte, value any, depth int) (_ []byte, err error) {
	if e, ok := value.(*ServerError); ok && e != nil {
		text := strings.TrimSpace(e.Code + " " + e.Message)
		return fmt.Appendf(dst, "!%d\r\n%s\r\n", len(text), text), nil
	}
	switch v := reflect.ValueOf(value); {
	case depth > maxReplyDepth:
		err = fmt.Errorf("values are nested more than %d deep", maxReplyDepth)
	case value == nil:
		dst = append(dst, "_\r\n"...)
	case v.Kind() == reflect.String:
		dst = resp.AppendBulkString(dst, v.String())
	case v.Kind() == reflect.Bool:
		dst = fmt.Appendf(dst, "#%c\r\n", strconv.FormatBool(v.Bool())[0])
	case v.CanInt(), v.CanUint() && v.Uint() <= math.MaxInt64:
		dst = fmt.Appendf(dst, ":%d\r\n", v.Convert(reflect.TypeFor[int64]()).Int())
	case v.CanFloat():
		text := strconv.FormatFloat(v.Float(), 'g', -1, v.Type().Bits())
		dst = fmt.Appendf(dst, ",%s\r\n", strings.ToLower(strings.TrimPrefix(text, "+")))
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		dst = resp.AppendBulk(dst, v.Bytes())
	case v.Kind() == reflect.Slice:
		dst = resp.AppendArrayHeader(dst, v.Len())
		for i := 0; i < v.Len() && err == nil; i++ {
			dst, err = appendReply(dst, v.Index(i).Interface(), depth+1)
		}
	case v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String:
		pairs, _ := pairsOf(value) // pairsOf fails only for a struct
		dst = fmt.Appendf(dst, "%%%d\r\n", v.Len())
		for i := 0; i < len(pairs) && err == nil; i++ {
			dst, err = appendReply(dst, pairs[i], depth+1)
		}
	default:
		err = fmt.Errorf("a server cannot reply with this %T", value)
	}
	return dst, err
}

func (d *decoder) reply() Reply {
	if d.r.Null() {
		d.fail(resp.ErrNull)
		return Reply{}
	}
	frame, err := d.r.Raw()
	d.fail(err)
	return Reply{bytes.Clone(frame)}
}

// Reader returns a low-level reader for the reply, for shapes that the other methods do not cover.
func (r Reply) Reader() resp.Reader { return resp.NewReader(r.frame) }

// Int64 returns the reply as an integer. It also parses numeric text.
func (r Reply) Int64() (int64, error) {
	d := decoder{r: r.Reader()}
	return d.int(), r.failure(&d)
}

// Float64 returns the reply as a float64. It also parses numeric text.
func (r Reply) Float64() (float64, error) {
	d := decoder{r: r.Reader()}
	return d.float(), r.failure(&d)
}

// Bool returns a boolean, 0, 1 or OK reply as a bool.
func (r Reply) Bool() (bool, error) {
	d := decoder{r: r.Reader()}
	return d.bool(), r.failure(&d)
}

// Text returns any scalar reply as a string.
func (r Reply) Text() (string, error) {
	d := decoder{r: r.Reader()}
	return d.text(), r.failure(&d)
}

// Bytes returns a copy of any scalar reply.
func (r Reply) Bytes() ([]byte, error) {
	d := decoder{r: r.Reader()}
	return d.textBytes(), r.failure(&d)
}

// Strings reads an array of scalars. A null element is empty.
func (r Reply) Strings() ([]string, error) { return r.cmd().Strings() }

// Int64s reads an array of integers. A null element is 0.
func (r Reply) Int64s() ([]int64, error) { return SliceOf(r.cmd(), (*resp.Reader).Int) }

// Any reads a value of any type; see [Cmd.Any].
func (r Reply) Any() (any, error) { return r.cmd().Any() }

func (r Reply) cmd() *Cmd { return &Cmd{answer: &answer{reply: r.frame, answered: r.frame != nil}} }

func (r Reply) failure(d *decoder) error {
	if r.frame == nil {
		return ErrNoReply
	}
	return d.failure()
}
