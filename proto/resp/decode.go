package resp

import "strconv"

// Entry is one key and value of a Map.
type Entry struct{ Key, Value any }

// Map is a decoded map: its pairs in the order sent. Keys may be of any type and may repeat.
type Map []Entry

// Lookup returns the first value whose key is the string key.
func (m Map) Lookup(key string) (any, bool) {
	for _, e := range m {
		if k, ok := e.Key.(string); ok && k == key {
			return e.Value, true
		}
	}
	return nil, false
}

// Decode decodes the single reply in frame. The result does not alias frame. RESP types map to Go
// types as follows:
//
//	simple, bulk, verbatim   string
//	integer                  int64
//	double                   float64
//	boolean                  bool
//	big number               *big.Int
//	null                     nil
//	array, set, push         []any
//	map                      Map
//	error inside             Error, as a value
//
// A top-level error reply is returned as the error, of type Error. Any other error is a
// *ProtocolError, including those for bytes after the reply and for nesting deeper than 128.
func Decode(frame []byte) (any, error) {
	r := NewReader(frame)
	v, err := r.Any()
	if err != nil {
		return nil, err
	}
	if r.More() {
		return nil, &ProtocolError{Offset: r.pos, Reason: "trailing bytes after the reply"}
	}
	if e, ok := v.(Error); ok {
		return nil, e
	}
	return v, nil
}

// Any reads one whole value, with the Go types listed at [Decode]. Unlike Decode, it returns an
// error reply as a value of type Error.
func (r *Reader) Any() (any, error) { return r.any(defaultDepth) }

func (r *Reader) any(depth int) (any, error) {
	v, err := r.peek()
	if err != nil {
		return nil, err
	}
	r.pos = v.end
	if v.null() {
		return nil, nil
	}
	switch v.t {
	case TypeError, TypeBulkError:
		return Error(v.text), nil
	case TypeInt:
		n, _ := parseInt(v.text) // peek has validated the text
		return n, nil
	case TypeBool:
		return v.text[0] == 't', nil
	case TypeDouble:
		f, _ := strconv.ParseFloat(string(v.text), 64) // validated by peek; out of range gives an infinity
		return f, nil
	case TypeBigNumber:
		n, ok := bigInt(v.text)
		if !ok {
			return nil, &TypeMismatch{Got: v.t, Want: "a big number"}
		}
		return n, nil
	case TypeSimple, TypeBulk, TypeVerbatim:
		return string(v.text), nil
	}
	if depth == 0 {
		return nil, &ProtocolError{Offset: r.pos, Type: v.t, Reason: "nested deeper than " + itoa(defaultDepth)}
	}
	if v.n > (len(r.buf)-r.pos)/minValue {
		return nil, r.short()
	}
	if v.t == TypeMap {
		return r.pairs(v.n, depth-1)
	}
	return r.list(v.n, depth-1)
}

// maxAhead limits the elements preallocated from an aggregate's declared count, so that false
// counts in nested aggregates cannot force large allocations.
const maxAhead = 1024

func (r *Reader) list(n, depth int) (any, error) {
	out := make([]any, 0, min(n, maxAhead))
	for range n {
		v, err := r.any(depth)
		if err != nil {
			return nil, err
		}
		out = append(out, v)
	}
	return out, nil
}

func (r *Reader) pairs(n, depth int) (any, error) {
	out := make(Map, 0, min(n, maxAhead))
	for range n {
		k, err := r.any(depth)
		if err != nil {
			return nil, err
		}
		v, err := r.any(depth)
		if err != nil {
			return nil, err
		}
		out = append(out, Entry{k, v})
	}
	return out, nil
}
