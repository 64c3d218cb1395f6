// Package setadmin has what the page of a set and the command fdqueue share: the JSON forms of queues and
// jobs, and the operator's actions. Unlike the calls of package redis, these fail if they find no job.
package setadmin

import (
	"context"
	"net/url"
	"strings"
	"sync"

	"github.com/fdengine/fullduplex/redis"
)

// States has all states, in the order in which lists show them. It is read-only.
var States = []redis.JobState{redis.Running, redis.Waiting, redis.Retrying, redis.Scheduled, redis.Dead, redis.Done}

// Each calls do for the indexes below n, with up to atOnce calls at a time. It stops starting calls after
// the first error, and returns that.
func Each(ctx context.Context, n, atOnce int, do func(i int) error) error {
	starting, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	slots := make(chan struct{}, atOnce)
	var calls sync.WaitGroup
	for i := range n {
		slots <- struct{}{}
		if starting.Err() != nil {
			break
		}
		calls.Go(func() {
			if err := do(i); err != nil {
				stop(err)
			}
			<-slots
		})
	}
	calls.Wait()
	return context.Cause(starting)
}

// Escape percent-encodes a name as the page does.
func Escape(name string) string { return strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }
