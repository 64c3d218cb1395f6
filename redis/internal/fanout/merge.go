// Package fanout has the pure parts of running one command on many cluster nodes: reading the
// nodes' views of the cluster, and merging their replies. Package redis does the I/O.
package fanout

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Merge is a rule for combining the replies of several nodes into one.
type Merge uint8

// Sum, Min and Max apply to an integer, or to each integer of an array or map.
const (
	Same   Merge = iota // every node must succeed; the first reply is returned
	Any                 // it is enough that one node succeeds
	Concat              // the result has the elements of all replies
	Union               // the result has the distinct elements of all replies
	Random              // the result is any reply that is not null
	Sum
	Min
	Max
)

var policies = map[string]Merge{
	"": Concat, "all_succeeded": Same, "one_succeeded": Any,
	"agg_sum": Sum, "agg_min": Min, "agg_max": Max, "agg_logical_and": Min, "agg_logical_or": Max,
}

// ForPolicy returns the Merge for a response_policy tip, and false for a special or unknown one.
func ForPolicy(tip string) (Merge, bool) {
	m, ok := policies[tip]
	return m, ok
}

var errMismatch = errors.New("redis: the replies of the cluster nodes cannot be merged")

// Apply merges one or more successful replies.
func (m Merge) Apply(replies [][]byte) (merged []byte, err error) {
	merged = replies[0]
	switch m {
	case Concat, Union:
		return m.concat(replies)
	case Random:
		for _, i := range rand.Perm(len(replies)) {
			if r := resp.NewReader(replies[i]); !r.Null() {
				return replies[i], nil
			}
		}
	case Sum, Min, Max:
		for i := 1; i < len(replies) && err == nil; i++ {
			merged, err = m.combine(nil, merged, replies[i])
		}
	}
	return merged, err
}

func (m Merge) concat(replies [][]byte) ([]byte, error) {
	var all [][]byte
	for _, reply := range replies {
		values, err := elements(reply)
		if err != nil { // the reply is a scalar, such as OK: all replies must be equal, and one is returned
			if slices.ContainsFunc(replies, func(other []byte) bool { return !bytes.Equal(other, reply) }) {
				return nil, errMismatch
			}
			return reply, nil
		}
		all = append(all, values...)
	}
	if m == Union {
		slices.SortFunc(all, bytes.Compare)
		all = slices.CompactFunc(all, bytes.Equal)
	}
	return append(appendHeader(nil, replies[0], len(all)), bytes.Join(all, nil)...), nil
}

// combine appends the sum, minimum or maximum of two values of the same shape. Their non-integer
// parts must be equal.
func (m Merge) combine(dst, a, b []byte) ([]byte, error) {
	if ra, rb := resp.NewReader(a), resp.NewReader(b); ra.Type() == ':' {
		x, errA := ra.Int()
		y, errB := rb.Int()
		switch m {
		case Min:
			x = min(x, y)
		case Max:
			x = max(x, y)
		default:
			x += y
		}
		return fmt.Appendf(dst, ":%d\r\n", x), cmp.Or(errA, errB)
	}
	as, errA := elements(a)
	bs, err := elements(b)
	if errA != nil && bytes.Equal(a, b) {
		return append(dst, a...), nil
	}
	if errA != nil || err != nil || len(as) != len(bs) {
		return nil, errMismatch
	}
	dst = appendHeader(dst, a, len(as))
	for i := 0; i < len(as) && err == nil; i++ {
		dst, err = m.combine(dst, as[i], bs[i])
	}
	return dst, err
}

// appendHeader appends the header of an aggregate of n values, with the same RESP type as the reply
// in the argument like.
func appendHeader(dst, like []byte, n int) []byte {
	r := resp.NewReader(like)
	if r.Type() == resp.TypeMap {
		n /= 2
	}
	return fmt.Appendf(dst, "%c%d\r\n", byte(r.Type()), n)
}

func elements(reply []byte) (values [][]byte, err error) {
	r := resp.NewReader(reply)
	n, err := r.Array()
	for ; n > 0 && err == nil; n-- {
		var raw []byte
		raw, err = r.Raw()
		values = append(values, raw)
	}
	return values, err
}
