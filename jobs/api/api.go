// Package api serves a jobd cluster over HTTP: routes for submitters, workers and operators, described
// by GET /openapi.json, and a web page at /. It translates JSON to calls of package jobs.
//
// It does no authentication: any client that reaches the handler has full access.
package api

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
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

//go:embed page.js
var script []byte

// service has handlers as methods.
type service struct{ *jobs.Client }

// handler answers with what f returns, as JSON; nil = nothing to say.
type handler func(r *http.Request) (status int, answer any, err error)

// New returns the handler of all requests. With Options.FailFast, c lets it say at once that there is no primary.
// Lease requests use further connections, which close when idle or after c has closed.
func New(c *jobs.Client) http.Handler {
	mux := http.NewServeMux()
	for pattern, h := range routes(c) {
		mux.Handle(pattern, h)
	}
	mux.Handle("GET /openapi.json", file("application/json", description))
	mux.Handle("GET /{$}", file("text/html; charset=utf-8", page))
	mux.Handle("GET /page.js", file("text/javascript; charset=utf-8", script))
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
		return http.StatusOK, fromDetail(j), nil
	}
	cancel := func(r *http.Request) (int, any, error) {
		return http.StatusNoContent, nil, c.Cancel(r.Context(), jobID(r))
	}
	retry := func(r *http.Request) (int, any, error) {
		return http.StatusNoContent, nil, c.Retry(r.Context(), jobID(r))
	}
	s := service{c}
	return map[string]handler{
		"POST /jobs": func(r *http.Request) (int, any, error) { return submit(c, r) },
		"GET /jobs":  func(r *http.Request) (int, any, error) { return list(c, r) },

		"GET /jobs/{id}":        get,
		"GET /job":              get,
		"DELETE /jobs/{id}":     cancel,
		"DELETE /job":           cancel,
		"POST /jobs/{id}/retry": retry,
		"POST /job/retry":       retry,

		"POST /leases":          newLeaser(c).serve,
		"POST /jobs/{id}/renew": s.renew,
		"POST /job/renew":       s.renew,
		"POST /jobs/{id}/done":  s.done,
		"POST /job/done":        s.done,
		"POST /jobs/{id}/fail":  s.fail,
		"POST /job/fail":        s.fail,

		"POST /jobs/retry":            inBulk(c.RetryAll),
		"POST /jobs/cancel":           inBulk(c.CancelAll),
		"POST /queues/{queue}/pause":  onQueue(c.Pause),
		"POST /queue/pause":           onQueue(c.Pause),
		"POST /queues/{queue}/resume": onQueue(c.Resume),
		"POST /queue/resume":          onQueue(c.Resume),
		"GET /retention":              s.retention,
		"PUT /retention":              s.setRetention,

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
		return errors.New("no leader is reachable")
	}
	return nil
}

func file(kind string, content []byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Content-Security-Policy",
			"default-src 'none'; connect-src 'self'; style-src 'unsafe-inline'; script-src 'self'; frame-ancestors 'self'")
		_, _ = w.Write(content)
	})
}

// ServeHTTP implements http.Handler.
func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	status, answer, err := h(r)
	if err != nil {
		status, answer = statusOf(err), map[string]string{"error": err.Error()}
	}
	switch status {
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	case http.StatusTooManyRequests:
		w.Header().Set("Retry-After", "5")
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
	case errors.Is(err, wire.Conflict), errors.Is(err, wire.Ended), errors.Is(err, wire.Stale):
		return http.StatusConflict
	case errors.Is(err, wire.Full):
		return http.StatusTooManyRequests
	case errors.Is(err, wire.Unsupported):
		return http.StatusNotImplemented
	case errors.Is(err, wire.Expired):
		return http.StatusGone
	case errors.Is(err, fdengine.ErrNotSent) && !errors.Is(err, fdengine.ErrUnavailable), errors.Is(err, wire.Invalid):
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable
}

func submit(c *jobs.Client, r *http.Request) (int, any, error) {
	j, err := decode[submission](r)
	payload, both := either("payload", j.Payload, j.Binary)
	err = cmp.Or(err, both, j.Backoff.check("backoff_ms", wire.MaxBackoff), j.Timeout.check("timeout_ms", wire.MaxTimeout))
	if err != nil {
		return 0, nil, err
	}
	if most := wire.MaxPayload + envelope; len(payload) > most { // only base64 may fill maxBody
		return 0, nil, &http.MaxBytesError{Limit: int64(most)}
	}
	s, err := c.Submit(r.Context(), wire.Job{
		ID: j.ID, Queue: cmp.Or(j.Queue, "default"), Payload: payload, Priority: j.Priority, Due: j.Due, Tries: j.Tries,
		Backoff: j.Backoff.duration(), Timeout: j.Timeout.duration(),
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
		if err != nil {
			errs = append(errs, fmt.Errorf("%s is %.32q: want a non-negative integer", name, value))
		}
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
