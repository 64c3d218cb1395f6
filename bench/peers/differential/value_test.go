package differential

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// Replies of both clients are converted to a common form for comparison: nil, int64, string,
// float64, bool, *big.Int, failure, or a []any or dict of these.

// failure is an error reply, either top-level or nested.
type failure string

// dict is a map reply as key-value pairs, in wire order if the client preserves it.
type dict [][2]any

// fromOurs converts a value from redis.Cmd to the common form in which replies are compared.
func fromOurs(v any) any {
	switch v := v.(type) {
	case *redis.ServerError:
		return failure(strings.TrimPrefix(v.Error(), "redis: "))
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = fromOurs(v[i])
		}
		return out
	case resp.Map:
		out := make(dict, 0, len(v))
		for _, e := range v {
			k := fromOurs(e.Key)
			// XREAD repeats a key if a stream is named twice. Keep the last one, as go-redis does.
			out = slices.DeleteFunc(out, func(o [2]any) bool { return render(o[0]) == render(k) })
			out = append(out, [2]any{k, fromOurs(e.Value)})
		}
		return out
	}
	return v
}

// fromTheirs converts a value from go-redis to the common form in which replies are compared.
func fromTheirs(v any) any {
	switch v := v.(type) {
	case error:
		return failure(v.Error())
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = fromTheirs(v[i])
		}
		return out
	case map[any]any:
		out := make(dict, 0, len(v))
		for k, e := range v {
			out = append(out, [2]any{fromTheirs(k), fromTheirs(e)})
		}
		return out
	}
	return v
}

// render formats v so that two values are equal exactly when their texts are. The order of a dict
// is ignored.
func render(v any) string {
	switch v := v.(type) {
	case nil:
		return "nil"
	case int64:
		return ":" + strconv.FormatInt(v, 10)
	case string:
		return quote(v)
	case float64:
		return "," + strconv.FormatFloat(v, 'g', -1, 64)
	case bool:
		return "#" + strconv.FormatBool(v)
	case *big.Int:
		return "(" + v.String()
	case failure:
		return "-" + string(v)
	case []any:
		return "[" + strings.Join(renderAll(v), " ") + "]"
	case dict:
		out := make([]string, len(v))
		for i, e := range v {
			out[i] = render(e[0]) + "=" + render(e[1])
		}
		slices.Sort(out)
		return "{" + strings.Join(out, " ") + "}"
	}
	return fmt.Sprintf("%T of no known kind: %v", v, v)
}

func renderAll(vs []any) []string {
	out := make([]string, len(vs))
	for i := range vs {
		out[i] = render(vs[i])
	}
	return out
}

// longest is the maximum length of a text that is kept in full. A longer one is reduced to a prefix
// and a digest.
const longest = 400

// quote returns s quoted. A long string is reduced to its prefix, length and digest.
func quote(s string) string {
	if len(s) <= longest {
		return strconv.Quote(s)
	}
	return fmt.Sprintf("%q... (%d bytes, %x)", s[:40], len(s), sha256.Sum256([]byte(s)))
}

// brief shortens a long result to its prefix, length and digest, which preserves equality and
// inequality.
func brief(s string) string {
	if len(s) <= longest {
		return s
	}
	return fmt.Sprintf("%s... (%d characters, %x)", s[:longest/2], len(s), sha256.Sum256([]byte(s)))
}

// answer formats the outcome of a command sent through this library, as raw reply bytes if o.raw is
// set. An error that is not a server reply gets the prefix "!", so it never matches a go-redis
// outcome.
func answer(c *redis.Cmd, o *op, err error) string {
	var e *redis.ServerError
	if err != nil && err != redis.Nil && (!errors.As(err, &e) || err != error(e)) {
		return "! " + err.Error()
	}
	if o.raw {
		return rawAnswer(c, e)
	}
	v, err := c.Any()
	return decodedAnswer(v, o, err)
}

func decodedAnswer(v any, o *op, err error) string {
	var e *redis.ServerError
	switch {
	case errors.Is(err, redis.Nil):
		v = nil
	case errors.As(err, &e):
		v = e
	case err != nil:
		return "! " + err.Error()
	}
	return brief(render(o.normalize(fromOurs(v))))
}

func rawAnswer(c *redis.Cmd, e *redis.ServerError) string {
	if e != nil {
		return quote("-" + strings.TrimPrefix(e.Error(), "redis: ") + "\r\n")
	}
	r, err := c.Reader()
	if err != nil {
		return "! " + err.Error()
	}
	b, err := r.Raw()
	if err != nil {
		return "! " + err.Error()
	}
	return quote(string(b))
}
