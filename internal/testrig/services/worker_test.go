package services

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

// worker returns a feature that works off a job for each outcome. With maxPause, the retry is parked.
func worker(maxPause time.Duration) feature {
	return func(t *testing.T, s *Service) error {
		want := map[string]int{"done": 1, "touched": 1, "retried": 2, "dead": 1}
		kinds := map[string]string{} // by id
		for kind := range want {
			kinds[s.Ask("XADD", "q", "*", "kind", kind).(string)] = kind
		}
		var mu sync.Mutex
		runs := map[string]int{}
		w := redis.StreamWorker{
			Client: open(t, s.options()), Options: redis.StreamOptions{Stream: "q", Group: "g"}, Parallel: 4, Delete: true, MaxPause: maxPause,
			Handle: func(ctx context.Context, j *redis.Job) error {
				mu.Lock()
				defer mu.Unlock()
				kind := kinds[j.ID]
				runs[kind]++
				switch {
				case kind == "dead":
					return redis.ErrDoNotRetry
				case kind == "touched":
					return j.Touch(ctx)
				case kind == "retried" && runs[kind] == 1:
					return redis.RetryAfter(maxPause, errors.New("not yet"))
				}
				return nil
			},
		}
		ctx, stop := context.WithCancel(bounded(t))
		defer stop()
		ended := make(chan error, 1)
		go func() { ended <- w.Run(ctx) }()
		for len(ended) == 0 && s.Ask("XLEN", "q") != int64(0) {
			if s.Ask("EXISTS", "{q}:later:g") == int64(1) { // skip the pause
				s.Ask("ZUNIONSTORE", "{q}:later:g", "1", "{q}:later:g", "WEIGHTS", "0")
			}
			time.Sleep(20 * time.Millisecond)
		}
		stop()
		if err := <-ended; err != nil {
			return err
		}
		require.Equal(t, want, runs)
		require.EqualValues(t, 1, s.Ask("XLEN", "q:dead").(int64)+s.Ask("XLEN", "{q}:dead").(int64))

		found, err := w.Cancel(bounded(t), s.Ask("XADD", "q", "*", "kind", "canceled").(string))
		require.NoError(t, err)
		require.True(t, found)
		status, err := w.Status(bounded(t))
		require.NoError(t, err)
		require.Equal(t, redis.StreamStatus{Dead: 1}, status)
		return nil
	}
}
