package command

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/proto/resp"
)

var flagNames = map[string]Flags{
	"write": Write, "readonly": ReadOnly, "blocking": Blocking, "no_multi": NoMulti, "no_auth": NoAuth, "admin": Admin,
}

var errMalformed = errors.New("malformed COMMAND reply")

// Parse reads a RESP2 or RESP3 reply of COMMAND or COMMAND INFO. Subcommands follow their container.
// It leaves out commands that the server does not know, and key specs of an unknown type.
func Parse(reply []byte) ([]Info, error) {
	var p parser
	var all []Info
	for _, row := range p.list(reply) {
		if r := resp.NewReader(row); r.Null() {
			continue
		}
		info, subs := p.command(row)
		all = append(all, info)
		for _, sub := range subs {
			info, _ = p.command(sub)
			all = append(all, info)
		}
	}
	if p.err != nil {
		return nil, p.err
	}
	return all, nil
}

// parser decodes raw values and keeps the first error.
type parser struct{ err error }

func (p *parser) fail(err error) { p.err = cmp.Or(p.err, err) }

func (p *parser) command(row []byte) (info Info, subs [][]byte) {
	f := p.list(row)
	if len(f) < 6 {
		p.fail(errMalformed)
		return info, nil
	}
	info.Name, info.Arity = strings.ToUpper(p.text(f[0])), p.number(f[1])
	for _, flag := range p.texts(f[2]) {
		info.Flags |= flagNames[flag]
	}
	if len(f) >= 10 { // Redis 7.0 and later add tips, key specs and subcommands
		for _, tip := range p.texts(f[7]) {
			switch name, value, _ := strings.Cut(strings.ToLower(tip), ":"); name {
			case "request_policy":
				info.Request = value
			case "response_policy":
				info.Response = value
			}
		}
		for _, raw := range p.list(f[8]) {
			if spec, ok := p.keySpec(raw); ok {
				info.Keys = append(info.Keys, spec)
			}
		}
		subs = p.list(f[9])
	}
	if first, last := p.number(f[3]), p.number(f[4]); info.Keys == nil && first > 0 {
		if last >= 0 {
			last = max(last-first, 0)
		}
		info.Keys = []KeySpec{{Index: first, Last: last, Step: max(p.number(f[5]), 1)}}
	}
	return info, subs
}

func (p *parser) keySpec(raw []byte) (s KeySpec, ok bool) {
	all := p.fields(raw)
	s.NotKey = slices.Contains(p.texts(all["flags"]), "not_key")
	begin, find := p.fields(all["begin_search"]), p.fields(all["find_keys"])
	switch f := p.fields(begin["spec"]); p.text(begin["type"]) {
	case "index":
		s.Index = p.number(f["index"])
	case "keyword":
		s.Index, s.Keyword = p.number(f["startfrom"]), p.text(f["keyword"])
	default:
		return s, false
	}
	f := p.fields(find["spec"])
	switch p.text(find["type"]) {
	case "range":
		s.Last, s.Limit = p.number(f["lastkey"]), p.number(f["limit"])
	case "keynum":
		s.Counted = true
		s.Count = p.number(f["keynumidx"])
		s.First = p.number(f["firstkey"])
	default:
		return s, false
	}
	s.Step = max(p.number(f["keystep"]), 1)
	return s, s.Count >= 0 && s.First >= 0
}

func (p *parser) list(raw []byte) (values [][]byte) {
	r := resp.NewReader(raw)
	n, err := r.Array()
	for ; n > 0 && err == nil; n-- {
		raw, err = r.Raw()
		values = append(values, raw)
	}
	p.fail(err)
	return values
}

func (p *parser) fields(raw []byte) map[string][]byte {
	fields := map[string][]byte{}
	for v := p.list(raw); len(v) >= 2; v = v[2:] {
		fields[p.text(v[0])] = v[1]
	}
	return fields
}

func (p *parser) texts(raw []byte) (texts []string) {
	for _, v := range p.list(raw) {
		texts = append(texts, p.text(v))
	}
	return texts
}

func (p *parser) text(raw []byte) string {
	r := resp.NewReader(raw)
	s, err := r.Text()
	p.fail(err)
	return s
}

// number decodes an integer. It accepts only the int16 range, so that arithmetic on positions
// cannot overflow.
func (p *parser) number(raw []byte) int {
	r := resp.NewReader(raw)
	n, err := r.Int()
	p.fail(err)
	if n < math.MinInt16 || n > math.MaxInt16 {
		p.fail(errMalformed)
	}
	return int(n)
}
