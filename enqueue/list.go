package enqueue

import (
	"time"

	"github.com/fdengine/fullduplex/internal/framework"
	"github.com/fdengine/fullduplex/redis"
)

// ListOptions configure [NewList].
type ListOptions struct {
	Queue string // the key of the producer's own list; required
	Left  bool   // push with LPUSH instead of RPUSH
	// Remember stores a job with a stated ID at most once in that time; see [Job.ID].
	Remember time.Duration
	// Producer has the options for replicas, order, memory and timeouts. Leave Key and Left unset.
	Producer redis.ProducerOptions
}

// NewList returns a producer for plain Redis lists, on one server or a cluster. A list gets each job's
// Payload, unchanged. [Job.Queue] is the key of another list, and the jobs of all lists share batches.
//
// With Remember, a job may also have an ID, which is not stored in the list. Enqueue returns that ID, or
// else "". A job with any other field is refused. NewList does no I/O; an error means that o is not valid.
func NewList(c *redis.Client, o ListOptions) (*Producer, error) {
	if o.Producer.Left {
		return nil, &FieldError{"Producer.Left", "must not be set; use ListOptions.Left"}
	}
	q, err := framework.NewList(o.Queue, o.Left)
	return newProducer(c, q, err, o.Remember, o.Producer, nil)
}
