package queuepage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

const (
	maxBody = 4 << 20 // of a request, in bytes

	// serverTimeout limits the wait for the server, except for a count of all queues and a bulk action.
	serverTimeout = 5 * time.Second
)

// route answers a call with a value to encode as JSON, or with nil.
type route func(c *call, ctx context.Context) (any, error)

// routes are keyed by the method and the parameter "route". The map is read-only.
var routes = map[string]route{
	"GET stats": (*call).stats,
	"GET names": (*call).names,
	"GET jobs":  (*call).list,
	"GET job":   (*call).job,

	"POST queue/pause":    onQueue(steer(redis.Queue.Pause)),
	"POST queue/resume":   onQueue(steer(redis.Queue.Resume)),
	"PUT queue/limits":    onQueue((*call).setLimits),
	"POST job/retry":      onQueue(onJob(setadmin.Retry)),
	"POST job/run":        onQueue(onJob(setadmin.RunNow)),
	"DELETE job":          onQueue(onJob(setadmin.Cancel)),
	"POST job/reschedule": onQueue((*call).reschedule),
	"POST jobs":           (*call).submit,
	"POST jobs/retry":     inBulk(setadmin.RetryAll),
	"POST jobs/run":       inBulk(setadmin.RunAll),
	"POST jobs/cancel":    inBulk(setadmin.CancelAll),
}

// call is a request that may read a set.
type call struct {
	*set
	mayAct    bool
	otherSets []string // that it may read
	request   *http.Request
	query     url.Values
	status    int // of a successful answer; default 200
}

func (c *call) queue() string { return c.query.Get("queue") }

func (c *call) run(w http.ResponseWriter, serve route) {
	if err := checkQueue(c.queue()); err != nil && c.queue() != "" {
		refuse(w, http.StatusBadRequest, err.Error())
		return
	}

	c.status = http.StatusOK
	answer, err := serve(c, c.request.Context())
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		refuse(w, http.StatusServiceUnavailable, "Redis does not answer: "+err.Error())
	case errors.Is(err, setadmin.ErrNoJob):
		refuse(w, http.StatusNotFound, "No such job. It may have finished, or be in another queue.")
	case err != nil:
		refuse(w, statusOf(err), err.Error())
	case answer == nil:
		w.WriteHeader(http.StatusNoContent)
	default:
		writeJSON(w, c.status, answer)
	}
}

func statusOf(err error) int {
	switch {
	case errors.Is(err, redis.ErrInvalidArgument), errors.Is(err, setadmin.ErrAmbiguous):
		return http.StatusBadRequest
	case errors.Is(err, setadmin.ErrState), errors.Is(err, enqueue.ErrDead):
		return http.StatusConflict
	}
	return http.StatusServiceUnavailable
}

func refuse(w http.ResponseWriter, status int, message string) {
	writeJSON(w, status, map[string]string{"error": message})
}

func writeJSON(w http.ResponseWriter, status int, answer any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(answer) // it fails only if the client has left
}

// badRequest is the error for a request's own fault.
type badRequest struct{ error }

func (badRequest) Is(target error) bool { return target == redis.ErrInvalidArgument }

func bad(format string, args ...any) error { return badRequest{fmt.Errorf(format, args...)} }

func checkQueue(name string) error {
	if err := queueset.CheckName(name); err != nil {
		return bad("the queue's name %v", err)
	}
	return nil
}

func decode[T any](r *http.Request) (body T, _ error) {
	decoder := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxBody))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&body); err != nil {
		return body, bad("want a JSON body of at most %d MiB: %v", maxBody>>20, err)
	}
	return body, nil
}
