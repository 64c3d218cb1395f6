package api

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// handler returns the status and the value to send as JSON; nil = no body.
type handler func(r *http.Request) (status int, answer any, err error)

// ServeHTTP implements http.Handler.
func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, answer, err := h(r)
	respond(w, status, answer, err)
}

func respond(w http.ResponseWriter, status int, answer any, err error) {
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		err = fmt.Errorf("%w: the limit is %d bytes", err, tooLarge.Limit)
	}
	if err != nil {
		status, answer = statusOf(err), map[string]string{"error": err.Error()}
	}
	switch status {
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	case http.StatusTooManyRequests:
		w.Header().Set("Retry-After", "5")
	case http.StatusUnsupportedMediaType:
		w.Header().Set("Accept-Encoding", "identity")
	}
	w.Header().Set("Cache-Control", "no-store")
	if answer == nil {
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_ = text.WriteJSON(w, answer)
}

func statusOf(err error) int {
	switch {
	case errors.As(err, new(*http.MaxBytesError)), errors.Is(err, errBatchTooLong):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, errEncoded):
		return http.StatusUnsupportedMediaType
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
