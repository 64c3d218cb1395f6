package enqueue

import (
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/redis"
)

// SidekiqOptions configure [NewSidekiq].
type SidekiqOptions struct {
	Queue string // default "default"
	// ActiveJob makes Task a class of Rails's ActiveJob, and allows Kwargs. Set it if the class inherits
	// from ApplicationJob. A record is passed as {"_aj_globalid":"gid://app/User/1"}, and any other
	// object arrives with string keys. ActiveJob excludes ClassRetry.
	ActiveJob bool
	// ClassRetry leaves the retries of a job without Tries to the sidekiq_options of its class. A
	// worker that cannot load the class then discards the job. By default such a job asks for
	// Sidekiq's standard retries, which overrides the class's setting. The class's options dead and
	// retry_queue never apply.
	ClassRetry bool
	// Remember stores a job with a stated ID at most once in that time; see [Job.ID].
	Remember time.Duration
	// Producer has the options for replicas, order, memory and timeouts. Leave Key and Left unset.
	Producer redis.ProducerOptions
}

// NewSidekiq returns a producer for a Sidekiq queue. Its jobs may have Args, ID, Due and Tries, and
// with o.ActiveJob also Kwargs. It does no I/O; an error means that o is not valid, or that c is a
// cluster.
func NewSidekiq(c *redis.Client, o SidekiqOptions) (*Producer, error) {
	q, err := framework.NewSidekiq(framework.SidekiqOptions{Queue: o.Queue, ActiveJob: o.ActiveJob, ClassRetry: o.ClassRetry})
	return newProducer(c, q, err, o.Remember, o.Producer, nil)
}
