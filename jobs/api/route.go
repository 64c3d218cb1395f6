package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/text"
)

// route is a handler together with the input that it accepts. Unexpected input is never dropped
// silently. It is refused, or reported in a warning header if the request makes sense without it.
type route struct {
	handler
	params      []string // accepted path or query parameters
	unsupported []string // unsupported names that a client might expect to work; refused even if lenient
	body        int64    // size limit of the JSON body, in bytes; 0 = the route takes no body
	lenient     bool     // unknown input only gets a warning, because earlier releases ignored it
	bulk        bool     // a bulk change: unknown body fields only get a warning, but unknown query parameters are refused

	bodies *membudget.Pool
}

const (
	warningHeader = "Jobd-Warning"
	maxWarnings   = 8
	maxStrayBody  = 4 << 10 // bytes of an unexpected body that are examined
)

// synonyms maps parameter names that other APIs use to the names in this API. It is read-only.
var synonyms = map[string]string{
	"status": "state", "size": "count", "per_page": "count", "page_size": "count",
	"offset": "after", "page": "after", "cursor": "after", "next": "after", "sort": "order", "newest": "order",
	"job_id": "id", "queue_name": "queue", "attempts": "tries", "max_attempts": "tries", "retries": "tries",
	"run_at": "due", "delay": "due", "delay_ms": "due", "error": "output", "result": "output",
}

// defaults lists name=value parameters of other APIs that request what this API does anyway, so
// they are safe to ignore. It is read-only.
var defaults = strings.Fields(`page=0 page=1 offset=0 cursor=0 next=0 order=asc sort=asc sort=oldest newest=false
	delay=0 delay_ms=0 timeout=0 backoff=0 wait=0 wait=false wait_ms=0 replace=false all=false`)

// The kinds of input, as messages name them.
const (
	queryParameter = "query parameter"
	bodyField      = "body field"
)

// ignoredHeaders lists headers that would change the meaning of a request if they were supported,
// so they cause a warning. It is read-only.
var ignoredHeaders = []string{
	"Idempotency-Key", "If-Match", "If-None-Match", "If-Unmodified-Since", "Content-Range", "X-Http-Method-Override",
}

// ServeHTTP validates the request's input and calls the handler. The handler sees a normalized
// query, with each of the route's parameters at most once.
func (rt route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	in := input{route: rt, request: r, values: url.Values{}}
	err := in.read()
	for _, warning := range in.warnings[:min(len(in.warnings), maxWarnings)] {
		w.Header().Add(warningHeader, warning)
	}
	if err != nil {
		respond(w, r, 0, nil, bad(err))
		return
	}
	checked, address := *r, *r.URL
	address.RawQuery = in.values.Encode()
	checked.URL = &address
	status, answer, err := rt.call(w, &checked)
	respond(w, r, status, answer, err)
}

// call reads the request body and runs the handler. It holds the body's share of the memory budget
// while the handler runs, and releases it before the response is written.
func (rt route) call(w http.ResponseWriter, r *http.Request) (status int, answer any, err error) {
	if rt.body > 0 {
		share, unread := rt.bodies.NewShare(), r.Body
		defer share.Release()
		body, err := readBody(w, r, rt.body, share)
		if err != nil {
			return 0, nil, bad(err)
		}
		r.Body = loadedBody{unread, body}
		defer func() { r.Body = unread }()
	}
	return rt.handler(r)
}

// input collects the parameters of one request.
type input struct {
	route
	request  *http.Request
	values   url.Values
	warnings []string
}

func (in *input) read() error {
	if err := in.readPairs(queryParameter, in.request.URL.RawQuery); err != nil {
		return err
	}
	if in.body == 0 {
		if err := in.readStrayBody(); err != nil {
			return err
		}
	}
	for _, name := range ignoredHeaders {
		switch value := in.request.Header.Get(name); {
		case value == "":
		case name == "Idempotency-Key" && slices.Contains(in.params, "request_id") && !in.values.Has("request_id"):
			in.values.Set("request_id", value)
		default:
			in.warnings = append(in.warnings, "ignored the header "+name)
		}
	}
	return nil
}

// readPairs adds the parameters in a URL-encoded string. It parses them one by one, so that unlike
// [url.ParseQuery] it can name a malformed parameter.
func (in *input) readPairs(kind, encoded string) error {
	for pair := range strings.SplitSeq(encoded, "&") {
		parsed, err := url.ParseQuery(pair)
		if err != nil {
			for part := range strings.SplitSeq(pair, ";") {
				if name, _, _ := strings.Cut(part, "="); !in.tolerates(kind) || in.resembles(name) != "" {
					return fmt.Errorf("%s %.40q is malformed: separate parameters with &, and write ; as %%3B and %% as %%25", kind, pair)
				}
			}
			in.ignore(kind, pair)
		}
		for name := range parsed {
			if err := in.add(kind, name, parsed.Get(name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readStrayBody handles a body sent to a route that expects none. It takes parameters from a JSON
// object or a form.
func (in *input) readStrayBody() error {
	body, err := io.ReadAll(io.LimitReader(in.request.Body, maxStrayBody))
	body = trimJSON(body)
	switch {
	case err != nil || isEmptyBody(body):
		return err
	case !in.tolerates(bodyField):
		return errors.New("unexpected body: this route takes only query parameters")
	case body[0] == '{' && json.Valid(body):
	case in.bulk && (body[0] == '{' || body[0] == '['): // the body probably holds a filter; ignoring it would change too many jobs
		return fmt.Errorf("unexpected body: want an object of at most %d bytes, or none", maxStrayBody)
	default:
		return in.readPairs(bodyField, string(body))
	}
	for name, raw := range members(body) {
		value := string(raw)
		switch {
		case value == "null":
			continue
		case raw[0] == '"':
			value = unquote(raw)
		case slices.Contains(in.params, name) && (raw[0] == '{' || raw[0] == '['):
			return fmt.Errorf("%s: got %s, want a single value", name, jsonKind(raw))
		}
		if err := in.add(bodyField, name, value); err != nil {
			return err
		}
	}
	return nil
}

// isEmptyBody reports whether body is one of the placeholders that HTTP libraries send for no data,
// such as {} or null.
func isEmptyBody(body []byte) bool {
	return slices.Contains([]string{"", "{}", "[]", `""`, "null"}, string(bytes.Join(bytes.Fields(body), nil)))
}

// tolerates reports whether unknown input of a kind gets a warning instead of an error.
func (rt route) tolerates(kind string) bool { return rt.lenient || rt.bulk && kind == bodyField }

func (in *input) add(kind, name, value string) error {
	if in.lenient && slices.Contains(defaults, name+"="+strings.ToLower(value)) {
		in.ignore(kind, name)
		return nil
	}
	if slices.Contains(in.params, name) {
		if value == "" && in.values.Has(name) && in.tolerates(kind) {
			return nil
		}
		inPath := in.request.PathValue(name)
		if in.values.Has(name) && in.values.Get(name) != value || inPath != "" && value != "" && inPath != value {
			return errTwice(name)
		}
		in.values.Set(name, value)
		return nil
	}
	switch meant := in.resembles(name); {
	case in.tolerates(kind) && (meant == "" || value == ""):
		in.ignore(kind, name)
		return nil
	case slices.Contains(in.params, meant):
		return fmt.Errorf("unknown %s %.32q: did you mean %s?", kind, name, meant)
	}
	return fmt.Errorf("unknown %s %.32q: this route takes %s", kind, name, cmp.Or(strings.Join(in.params, ", "), "none"))
}

func (in *input) ignore(kind, name string) {
	in.warnings = append(in.warnings, fmt.Sprintf("ignored the %s %+.32q", kind, name))
}

// resembles returns the accepted or unsupported parameter that a client probably meant by name, or
// "" if there is none.
func (rt route) resembles(name string) string {
	name = strings.ReplaceAll(strings.ToLower(strings.Trim(name, " ?[]")), "-", "_")
	for _, known := range slices.Concat(rt.params, rt.unsupported) {
		if name == known || name+"_ms" == known || synonyms[name] == known || text.IsTypo(name, known) {
			return known
		}
	}
	return ""
}
