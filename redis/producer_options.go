package redis

import (
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/lane"
)

// ProducerOptions configure a [ListProducer] or [StreamProducer]. Only Key is required.
type ProducerOptions struct {
	Key string // of the list or stream

	Left bool      // for a list: push with LPUSH instead of RPUSH
	Trim XTrimArgs // for a stream: applied with each XADD; the zero value does not trim

	// Replicas is how many replicas must hold a job before its call succeeds. A failover keeps the job
	// if it promotes one of those. The fsync options use WAITAOF, which needs Redis 7.2 or Valkey, with
	// appendonly enabled. Confirmed batches use a second connection to the primary. A replica that lags
	// by more than Engine.ReadTimeout confirms nothing.
	Replicas     int
	ReplicaFsync bool // count a replica only once it has synced the job to disk
	LocalFsync   bool // wait for the primary's fsync; implies ReplicaFsync

	// Lanes is how many batches may be in flight: default 3, at most 64. With 1, jobs are appended in
	// the order in which the producer accepted them.
	Lanes int
	// QueueBytes bounds the memory of unfinished jobs; default 16 MiB. While it is used up, calls block
	// in FIFO order. A larger job is accepted when no other is pending.
	QueueBytes int
	// Timeout limits each step of a batch, not a whole call: the opening of its lane, and then its sends
	// and confirmation. The default is 1 minute, the most [MaxProducerTimeout]. A batch that has waited
	// that long for its turn while no batch succeeded fails unsent. So while none succeeds, an accepted
	// job fails within about three times Timeout; a certainly unsent one fails sooner if an outage exceeds
	// Engine.MaxOutage. The waits for room in the queue and behind batches that succeed have no limit of
	// their own. To bound a whole call, give its context a deadline.
	Timeout time.Duration
	// FailFast fails jobs that are certainly unsent at once in an outage. Others are still resent.
	FailFast bool
	// StopOnFailure closes the producer when a batch fails or stays unconfirmed, before the next one is
	// sent, so that no job overtakes one that you may have to add again. Later jobs fail unsent with
	// [fdengine.ErrClosed]. A canceled call, an invalid job and a final refusal by the server, such as
	// WRONGTYPE or OOM, do not stop the producer. It implies one lane.
	StopOnFailure bool
	// ScriptOnly makes a list producer append all jobs from within its script. By default it pushes large
	// batches in a transaction, which is about twice as fast, and uses the script alone if the user
	// lacks MULTI, EXEC, LLEN or LTRIM. The default has one more limit: revoking a right from a running
	// producer can duplicate or remove jobs while a transaction is in flight.
	ScriptOnly bool
}

// MaxProducerTimeout is the limit of [ProducerOptions.Timeout], two minutes. It keeps a lane from
// expiring while its batch is resent.
const MaxProducerTimeout = lane.MaxTimeout

const maxLanes = 64

// streamID matches the threshold of MINID.
var streamID = regexp.MustCompile(`^\d+(-\d+)?$`)

// Validate returns an error that lists every invalid option, or nil.
func (o ProducerOptions) Validate() error {
	var faults []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf("redis: "+format, args...))
		}
	}
	fault(o.Key == "", "Key is empty, it must name the list or stream")
	fault(o.Replicas < 0, "Replicas is %d, it must be at least 0", o.Replicas)
	fault(o.Replicas == 0 && o.ReplicaFsync, "ReplicaFsync is set, so Replicas must be at least 1")
	fault(o.Lanes < 0 || o.Lanes > maxLanes, "Lanes is %d, it must be 0 to %d", o.Lanes, maxLanes)
	fault(o.StopOnFailure && o.Lanes > 1, "Lanes is %d, StopOnFailure needs 1", o.Lanes)
	fault(o.QueueBytes < 0, "QueueBytes is %d, it must be at least 0", o.QueueBytes)
	fault(o.Timeout < 0 || o.Timeout > MaxProducerTimeout, "Timeout is %v, it must be 0 to %v", o.Timeout, MaxProducerTimeout)
	if t := o.Trim; t != (XTrimArgs{}) {
		fault((t.MaxLen != 0) == (t.MinID != ""), "Trim needs exactly one of MaxLen and MinID")
		fault(t.MaxLen < 0 || t.Limit < 0, "Trim.MaxLen is %d and Trim.Limit %d, they must be at least 0", t.MaxLen, t.Limit)
		fault(t.MinID != "" && !streamID.MatchString(t.MinID), "Trim.MinID is %q, it must be a stream ID", t.MinID)
		fault(t.Limit != 0 && !t.Approx, "Trim.Limit is set, which needs Trim.Approx")
		fault(t.Mode != "" && t.Mode != KeepRef && t.Mode != DelRef && t.Mode != AckedOnly, "Trim.Mode is %q, which is no RefMode", t.Mode)
	}
	return errors.Join(faults...)
}

// validateFor is Validate for a producer of c that appends with verb.
func (o ProducerOptions) validateFor(c *Client, verb lane.Verb) error {
	err := o.Validate()
	fault := func(bad bool, text string) {
		if bad {
			err = errors.Join(err, errors.New("redis: "+text))
		}
	}
	fault(verb == lane.XAdd && o.Left, "Left is set, which applies only to lists")
	fault(verb != lane.XAdd && o.Trim != XTrimArgs{}, "Trim is set, which applies only to streams")
	fault(c == nil, "the client is nil")
	fault(c != nil && c.sharded && !lane.SharesSlot(o.Key),
		"Key has braces but no valid {hash tag}, so its lanes would be in another slot of the cluster")
	return err
}

// confirmation returns what a batch waits for; the zero value means nothing.
func (o ProducerOptions) confirmation() WaitOptions {
	return WaitOptions{Replicas: o.Replicas, ReplicaFsync: o.ReplicaFsync, LocalFsync: o.LocalFsync}
}

// entryPrefix returns the arguments of XADD between the key and the fields.
func (o ProducerOptions) entryPrefix() []string {
	var words []string
	if o.Trim != (XTrimArgs{}) {
		a := &new(typedCall).xTrimArgs(o.Trim).cmd.args
		for i := range a.Count() {
			words = append(words, string(a.At(i)))
		}
	}
	return append(words, "*")
}
