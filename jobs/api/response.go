package api

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// handler serves one route. It returns the HTTP status and the response body: a value to encode as
// JSON, a [held] response, or nil for no body.
type handler func(r *http.Request) (status int, answer any, err error)

func respond(w http.ResponseWriter, r *http.Request, status int, answer any, err error) {
	if large, ok := answer.(held); ok {
		defer large.share.Release()
	}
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
	if large, ok := answer.(held); ok {
		interrupt := func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now()) }
		_ = large.write(large.share.Writer(w, membudget.ConnOf(r.Context()), interrupt))
	} else {
		_ = text.WriteJSON(w, answer)
	}
}

func statusOf(err error) int {
	switch {
	case errors.As(err, new(*http.MaxBytesError)), errors.Is(err, errBatchTooLong):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, membudget.ErrStalled):
		return http.StatusRequestTimeout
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
