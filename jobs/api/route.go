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

// route is a handler with the input that it accepts. No other input is dropped silently: it is
// refused, or named in a warning header if the request makes sense without it.
type route struct {
	handler
	params  []string // from the path or the query
	lacks   []string // names that a client might expect to have an effect here
	body    int64    // limit of the JSON body that the handler decodes; 0 = it takes none
	lenient bool     // released servers ignored unknown input here, so such requests must still succeed
	bulk    bool     // like lenient, but only for the fields of a body

	bodies *membudget.Pool
}

const (
	warningHeader = "Jobd-Warning"
	maxWarnings   = 8
	maxStrayBody  = 4 << 10 // the part of an unexpected body that is examined
)

// synonyms maps the names that other APIs use to ours. Never written.
var synonyms = map[string]string{
	"status": "state", "size": "count", "per_page": "count", "page_size": "count",
	"offset": "after", "page": "after", "cursor": "after", "next": "after", "sort": "order", "newest": "order",
	"job_id": "id", "queue_name": "queue", "attempts": "tries", "max_attempts": "tries", "retries": "tries",
	"run_at": "due", "delay": "due", "delay_ms": "due", "error": "output", "result": "output",
}

// defaults are parameters of other APIs with the values that ask for what we do anyway. Never written.
var defaults = strings.Fields(`page=0 page=1 offset=0 cursor=0 next=0 order=asc sort=asc sort=oldest newest=false
	delay=0 delay_ms=0 timeout=0 backoff=0 wait=0 wait=false wait_ms=0 replace=false all=false`)

// The kinds of input, as messages name them.
const (
	queryParameter = "query parameter"
	bodyField      = "body field"
)

// ignoredHeaders would change the meaning of a request if they were supported. Never written.
var ignoredHeaders = []string{
	"Idempotency-Key", "If-Match", "If-None-Match", "If-Unmodified-Since", "Content-Range", "X-Http-Method-Override",
}

// ServeHTTP passes the request on with a query that holds each of the route's parameters at most once.
func (rt route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	in := input{route: rt, request: r, values: url.Values{}}
	err := in.read()
	for _, warning := range in.warnings[:min(len(in.warnings), maxWarnings)] {
		w.Header().Add(warningHeader, warning)
	}
	if err != nil {
		respond(w, 0, nil, bad(err))
		return
	}
	checked, address := *r, *r.URL
	address.RawQuery = in.values.Encode()
	checked.URL = &address
	status, answer, err := rt.call(w, &checked)
	respond(w, status, answer, err)
}

// call holds the body's share while the handler runs, but not while the response is written.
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

// readPairs differs from [url.ParseQuery] in that it knows which parameter is malformed.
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

// readStrayBody takes parameters from the body, JSON or a form, of a route that expects none.
func (in *input) readStrayBody() error {
	body, err := io.ReadAll(io.LimitReader(in.request.Body, maxStrayBody))
	switch body = trimJSON(body); {
	case err != nil || isEmptyBody(body):
		return err
	case !in.tolerates(bodyField):
		return errors.New("unexpected body: this route takes only query parameters")
	case body[0] == '{' && json.Valid(body):
	case in.bulk && (body[0] == '{' || body[0] == '['): // probably a selection of jobs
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

// isEmptyBody recognizes the forms in which HTTP libraries send no data.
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

// resembles returns the name in params or lacks that a client probably meant, or "".
func (rt route) resembles(name string) string {
	name = strings.ReplaceAll(strings.ToLower(strings.Trim(name, " ?[]")), "-", "_")
	for _, known := range slices.Concat(rt.params, rt.lacks) {
		if name == known || name+"_ms" == known || synonyms[name] == known || text.IsTypo(name, known) {
			return known
		}
	}
	return ""
}
