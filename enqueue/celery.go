package enqueue

import (
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/redis"
)

// CeleryOptions configure [NewCelery].
type CeleryOptions struct {
	Queue     string // default "celery"
	KeyPrefix string // the global_keyprefix in the workers' broker_transport_options
	// Priority is that of all jobs, from 0 to 9. A higher number runs later. It must be one of the
	// workers' priority_steps, or no worker reads the jobs. So values other than the default steps 0, 3, 6
	// and 9 are accepted only together with PrioritySep.
	Priority int
	// PrioritySep is the sep in the workers' broker_transport_options; default "\x06\x16".
	PrioritySep string
	// VisibilityTimeout is the shortest visibility_timeout in the workers' broker_transport_options; default
	// one hour. A job that is due further ahead is refused, because Celery would run it several times.
	VisibilityTimeout time.Duration
	// Remember stores a job with a stated ID at most once in that time; see [Job.ID].
	Remember time.Duration
	// Producer has the options for replicas, order, memory and timeouts. Leave Key and Left unset.
	Producer redis.ProducerOptions
}

// NewCelery returns a producer for a Celery queue on a Redis broker. Its jobs may have Args, Kwargs,
// ID, Due and Timeout. It does no I/O; an error means that o is not valid.
//
// Celery has no cluster mode. A cluster is accepted only with a hash tag in KeyPrefix, for workers
// that connect through fdproxy.
func NewCelery(c *redis.Client, o CeleryOptions) (*Producer, error) {
	q, err := framework.NewCelery(framework.CeleryOptions{
		Queue: o.Queue, KeyPrefix: o.KeyPrefix, Priority: o.Priority, PrioritySep: o.PrioritySep,
		VisibilityTimeout: o.VisibilityTimeout, VisibilityOption: "CeleryOptions.VisibilityTimeout",
	})
	return newProducer(c, q, err, o.Remember, o.Producer, nil)
}
