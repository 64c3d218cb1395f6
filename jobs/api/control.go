package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// onQueue applies change to the queue named in the path or else the query.
func onQueue(change func(context.Context, string) error) handler {
	return func(r *http.Request) (int, any, error) {
		return http.StatusNoContent, nil, change(r.Context(), cmp.Or(r.PathValue("queue"), r.URL.Query().Get("queue")))
	}
}

type changed struct {
	Count int `json:"count"`
}

// inBulk applies change to the jobs that the query selects.
func inBulk(change func(context.Context, jobs.Filter) (int, error)) handler {
	return func(r *http.Request) (int, any, error) {
		query, err := strictQuery(r, "queue", "state", "all")
		if err != nil {
			return 0, nil, err
		}
		if n, _ := io.CopyN(io.Discard, r.Body, 1); n > 0 {
			return 0, nil, bad(errors.New("unexpected body: select the jobs with query parameters"))
		}
		f := jobs.Filter{Queue: query.Get("queue"), State: jobs.State(query.Get("state"))}
		if all := query.Get("all") == "true"; all && query.Has("queue") || !all && f.Queue == "" {
			return 0, nil, bad(errors.New("want either queue=NAME or all=true"))
		}
		n, err := change(r.Context(), f)
		if err != nil && n > 0 {
			err = fmt.Errorf("interrupted after %d jobs: %w", n, err)
		}
		return http.StatusOK, changed{n}, err
	}
}

type retention struct {
	Done   millis `json:"done_ms"`
	Failed millis `json:"failed_ms"`
}

// fromRetention fills in the fixed values of a server that reports none.
func fromRetention(r jobs.Retention) retention {
	return retention{toMillis(cmp.Or(r.Done, wire.Keep)), toMillis(cmp.Or(r.Failed, wire.KeepFailed))}
}

func (s service) retention(r *http.Request) (int, any, error) {
	stats, err := s.BriefStats(r.Context())
	return http.StatusOK, fromRetention(stats.Retention), err
}

func (s service) setRetention(r *http.Request) (int, any, error) {
	q, err := decode[retention](r)
	if err := cmp.Or(err, q.Done.check("done_ms", wire.MaxKeep), q.Failed.check("failed_ms", wire.MaxKeep)); err != nil {
		return 0, nil, err
	}
	if err := s.SetRetention(r.Context(), jobs.Retention{Done: q.Done.duration(), Failed: q.Failed.duration()}); err != nil {
		return 0, nil, err
	}
	return s.retention(r)
}
