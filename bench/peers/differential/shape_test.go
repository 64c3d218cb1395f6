package differential

import (
	"slices"
	"strings"
)

// shape selects how a reply is normalized where two identical servers may answer differently. A
// reply of shape exact is compared unchanged.
type shape uint8

const (
	exact     shape = iota
	bag             // values in unspecified order
	pairs           // field-value pairs in unspecified order: a flat list, a map or a list of pairs
	scanBag         // a cursor, then values in unspecified order
	scanPairs       // a cursor, then pairs in unspecified order
	remaining       // a time to live; all positive values compare equal
	until           // an expiry time; compared exactly only if the command set it as an absolute time
	idle            // contains idle times of consumers or entries, which are ignored
	dump            // a DUMP payload; compared in full for strings and lists, otherwise by type
)

// normalize removes the parts of the reply v that may differ between identical servers, such as the
// order of a set. o.shape selects the rule.
func (o *op) normalize(v any) any {
	switch o.shape {
	case bag:
		return sorted(v)
	case pairs:
		return paired(v)
	case scanBag, scanPairs:
		l, ok := v.([]any)
		if !ok || len(l) != 2 {
			return v
		}
		if o.shape == scanBag {
			return []any{l[0], sorted(l[1])}
		}
		return []any{l[0], paired(l[1])}
	case remaining:
		if n, ok := v.(int64); ok && n > 0 {
			return "some time"
		}
	case until:
		if n, ok := v.(int64); ok && n > 0 && n < absoluteExpiry {
			return "some time"
		}
		// The same check for a time in milliseconds.
		if n, ok := v.(int64); ok && n > absoluteExpiry*100 && n < absoluteExpiry*1000 {
			return "some time"
		}
	case idle:
		return withoutIdle(v)
	case dump:
		// The first byte is the kind of the value; 0 is a string, 18 a list.
		if s, ok := v.(string); ok && s[0] != 0 && s[0] != 18 {
			return s[:1]
		}
	}
	return v
}

func sorted(v any) any {
	l, ok := v.([]any)
	if !ok {
		return v
	}
	l = slices.Clone(l)
	slices.SortFunc(l, func(a, b any) int { return strings.Compare(render(a), render(b)) })
	return l
}

// paired sorts a list of pairs, first grouping a flat list into pairs. A map is returned unchanged,
// because its order is ignored anyway.
func paired(v any) any {
	l, ok := v.([]any)
	if !ok {
		return v
	}
	if len(l) > 0 {
		if _, nested := l[0].([]any); nested {
			return sorted(l)
		}
	}
	var out []any
	for i := 0; i+1 < len(l); i += 2 {
		out = append(out, []any{l[i], l[i+1]})
	}
	if len(l)%2 == 1 {
		out = append(out, l[len(l)-1])
	}
	return sorted(out)
}

// withoutIdle masks the idle times in a reply: the third element of an XPENDING entry (id,
// consumer, idle, deliveries), and the "idle" field of XINFO.
func withoutIdle(v any) any {
	switch v := v.(type) {
	case []any:
		if len(v) == 4 {
			_, id := v[0].(string)
			_, consumer := v[1].(string)
			_, ms := v[2].(int64)
			if _, n := v[3].(int64); id && consumer && ms && n {
				return []any{v[0], v[1], "idle", v[3]}
			}
		}
		out := make([]any, len(v))
		for i := range v {
			out[i] = withoutIdle(v[i])
			if i > 0 && v[i-1] == "idle" {
				out[i] = "some time"
			}
		}
		return out
	case dict:
		out := make(dict, len(v))
		for i, e := range v {
			out[i] = [2]any{e[0], withoutIdle(e[1])}
			if e[0] == "idle" {
				out[i][1] = "some time"
			}
		}
		return out
	}
	return v
}
