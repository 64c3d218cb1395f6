// Package api is the job controller over HTTP: submit, get, list, cancel and retry jobs, described by GET
// /openapi.json, and a page for people at /, with one about the connection to the primary behind it. It knows
// HTTP and JSON; what it does is package jobs's.
//
// It knows no users: who can reach it can do everything.
package api

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/statuspage"
)

//go:embed openapi.json
var description []byte

//go:embed page.html
var page []byte

// handler answers with what f returns, as JSON; nil = nothing to say.
type handler func(r *http.Request) (status int, answer any, err error)

// New returns the handler of all requests. With Options.FailFast, c lets it say at once that there is no primary.
func New(c *jobs.Client) http.Handler {
	mux := http.NewServeMux()
	for pattern, h := range routes(c) {
		mux.Handle(pattern, h)
	}
	mux.Handle("GET /openapi.json", file("application/json", description))
	mux.Handle("GET /{$}", file("text/html; charset=utf-8", page))
	mux.Handle("GET /connection", statuspage.Handler(func() map[string]any {
		return map[string]any{"jobd": struct{ Engine fdengine.Stats }{c.Engine().Stats()}}
	}))
	return http.NewCrossOriginProtection().Handler(mux) // pages of others must not submit for who looks at them
}

func routes(c *jobs.Client) map[string]handler {
	get := func(r *http.Request) (int, any, error) {
		j, err := c.Get(r.Context(), jobID(r))
		if j == nil {
			return 0, nil, cmp.Or(err, error(wire.NoJob))
		}
		return http.StatusOK, fromRecord(j), nil
	}
	cancel := func(r *http.Request) (int, any, error) {
		return http.StatusNoContent, nil, c.Cancel(r.Context(), jobID(r))
	}
	retry := func(r *http.Request) (int, any, error) {
		return http.StatusNoContent, nil, c.Retry(r.Context(), jobID(r))
	}
	return map[string]handler{
		"POST /jobs": func(r *http.Request) (int, any, error) { return submit(c, r) },
		"GET /jobs":  func(r *http.Request) (int, any, error) { return list(c, r) },

		"GET /jobs/{id}":        get,
		"GET /job":              get,
		"DELETE /jobs/{id}":     cancel,
		"DELETE /job":           cancel,
		"POST /jobs/{id}/retry": retry,
		"POST /job/retry":       retry,

		"GET /healthz": func(*http.Request) (int, any, error) { return http.StatusOK, health{"ok"}, nil },
		"GET /readyz":  func(r *http.Request) (int, any, error) { return http.StatusOK, health{"ok"}, ready(r.Context(), c) },
		"GET /stats": func(r *http.Request) (int, any, error) {
			s, err := c.Stats(r.Context())
			return http.StatusOK, fromStats(&s), err
		},
	}
}

// jobID reads the id from the path or else the query. A path cannot carry ids such as "..".
func jobID(r *http.Request) string { return cmp.Or(r.PathValue("id"), r.URL.Query().Get("id")) }

// readyTimeout is how long a readiness check waits for the primary.
const readyTimeout = 2 * time.Second

// ready looks up an arbitrary id, which is cheap and which only a primary answers. The error omits
// the cause and its addresses, because health checks are served without authentication.
func ready(ctx context.Context, c *jobs.Client) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := c.Get(ctx, "readyz"); err != nil {
		return errors.New("no primary is reachable")
	}
	return nil
}

func file(kind string, content []byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Content-Security-Policy",
			"default-src 'none'; connect-src 'self'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; frame-ancestors 'self'")
		_, _ = w.Write(content)
	})
}

// ServeHTTP implements http.Handler.
func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, wire.MaxPayload+64<<10)
	status, answer, err := h(r)
	if err != nil {
		status, answer = statusOf(err), map[string]string{"error": err.Error()}
	}
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	w.Header().Set("Cache-Control", "no-store")
	if answer == nil {
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = text.WriteJSON(w, answer)
}

func statusOf(err error) int {
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, wire.NoJob):
		return http.StatusNotFound
	case errors.Is(err, wire.Conflict), errors.Is(err, wire.Ended):
		return http.StatusConflict
	case errors.Is(err, wire.Expired):
		return http.StatusGone
	case errors.Is(err, fdengine.ErrNotSent) && !errors.Is(err, fdengine.ErrUnavailable), errors.Is(err, wire.Invalid):
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable
}

// bad is a request that cannot be read.
func bad(err error) error {
	return errors.Join(err, wire.Invalid)
}

func submit(c *jobs.Client, r *http.Request) (int, any, error) {
	var j job
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	if err := d.Decode(&j); err != nil {
		return 0, nil, bad(err)
	}
	if _, err := d.Token(); err != io.EOF {
		return 0, nil, bad(errors.New("something follows the job"))
	}
	if most := wire.MaxBackoff.Milliseconds(); j.Backoff < 0 || j.Backoff > most { // before it can overflow
		return 0, nil, bad(fmt.Errorf("backoff_ms is %d: want 0 to %d", j.Backoff, most))
	}
	s, err := c.Submit(r.Context(), wire.Job{
		ID: j.ID, Queue: cmp.Or(j.Queue, "default"), Payload: j.Payload, Priority: j.Priority, Due: j.Due, Tries: j.Tries,
		Backoff: time.Duration(j.Backoff) * time.Millisecond,
	})
	if err != nil {
		return 0, nil, err
	}
	status := http.StatusCreated
	if s.Known {
		status = http.StatusOK
	}
	return status, made{ID: s.ID, Index: s.Index}, nil
}

func list(c *jobs.Client, r *http.Request) (int, any, error) {
	var errs []error
	number := func(name string) uint64 {
		value := r.FormValue(name)
		if value == "" {
			return 0
		}
		n, err := strconv.ParseUint(value, 10, 63)
		errs = append(errs, err)
		return n
	}
	q := wire.List{
		Queue: r.FormValue("queue"), State: wire.State(r.FormValue("state")), After: number("after"), Count: int(number("count")),
	}
	if err := errors.Join(errs...); err != nil {
		return 0, nil, bad(err)
	}
	p, err := c.List(r.Context(), q)
	if err != nil {
		return 0, nil, err
	}
	answer := jobPage{Next: p.Next, Jobs: make([]record, len(p.Jobs))}
	for i := range p.Jobs {
		answer.Jobs[i] = fromRecord(&p.Jobs[i])
	}
	return http.StatusOK, answer, nil
}
