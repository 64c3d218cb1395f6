package enqueue

import (
	"cmp"
	"encoding/base64"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/jsontext"
	"github.com/fdengine/fullduplex/redis"
)

// CeleryOptions configure [NewCelery].
type CeleryOptions struct {
	Queue     string // default "celery"
	KeyPrefix string // the global_keyprefix in the workers' broker_transport_options
	// Producer has the options for replicas, order, memory and timeouts. Leave Key and Left unset.
	Producer redis.ProducerOptions
}

// NewCelery returns a producer for a Celery queue on a Redis broker. Its jobs may have Args, Kwargs,
// ID, Due and Timeout. It does no I/O; an error means that o is not valid.
//
// Celery has no cluster mode. A cluster is accepted only with a hash tag in KeyPrefix, for workers
// that connect through fdproxy.
func NewCelery(c *redis.Client, o CeleryOptions) (*Producer, error) {
	queue := cmp.Or(o.Queue, "celery")
	if err := checkSetup(c, queue, o.Producer); err != nil {
		return nil, err
	}
	if isCeleryKey(queue) {
		return nil, &FieldError{"Queue", "is the name of one of Celery's own keys"}
	}
	if isCluster(c) && !hasHashTag(o.KeyPrefix) {
		return nil, errors.New("enqueue: Celery does not work on Redis Cluster, except through a proxy and with a {hash tag} in its key prefix")
	}
	routing := jsontext.AppendString([]byte(`,"delivery_mode":2,"delivery_info":{"exchange":"","routing_key":`), queue)
	p := &Producer{
		features: features{framework: "Celery", args: true, kwargs: true, timeout: true},
		encoder:  &celery{routing: string(routing) + `},"priority":0,"body_encoding":"base64"`},
	}
	if err := p.useList(c, o.KeyPrefix+queue, o.Producer); err != nil {
		return nil, err
	}
	return p, nil
}

// isCeleryKey reports whether the broker or the result backend uses name for something other than a
// queue. The key of a queue is just its name.
func isCeleryKey(name string) bool {
	starts := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.Contains([]string{"unacked", "unacked_index", "unacked_mutex"}, name) ||
		slices.ContainsFunc([]string{"_kombu.binding.", "celery-task-meta-", "celery-taskset-meta-", "chord-unlock-"}, starts)
}

// celery encodes a job as a message of Celery's protocol 2, in the envelope of its Redis transport.
type celery struct {
	routing string // the properties that all messages share, as JSON members
}

func (c *celery) encode(m *message) (err error) {
	if m.scratch, err = m.appendArgsAndKwargs(append(m.scratch, '[')); err != nil {
		return err
	}
	m.scratch = append(m.scratch, ",{}]"...)
	m.identify("")
	b := base64.StdEncoding.AppendEncode(append(m.body, `{"body":"`...), m.scratch)
	b = append(b, `","content-encoding":"utf-8","content-type":"application/json","headers":{"lang":"py","task":`...)
	b = append(jsontext.AppendString(b, m.Task), `,"id":`...)
	start := len(b)
	b = jsontext.AppendString(b, m.id)
	id := b[start:]
	b = append(append(b, `,"root_id":`...), id...)
	if m.delayed() {
		b = m.dueBy(time.Microsecond).UTC().AppendFormat(append(b, `,"eta":`...), `"2006-01-02T15:04:05.000000-07:00"`)
	}
	if m.Timeout > 0 {
		b = append(strconv.AppendInt(append(b, `,"timelimit":[`...), m.timeoutSeconds(0), 10), ",null]"...)
	}
	b = append(append(append(b, `},"properties":{"correlation_id":`...), id...), c.routing...)
	// The tag is the key of an unacknowledged message, so it must differ even if the id repeats.
	m.body = append(appendUUID(append(b, `,"delivery_tag":"`...)), `"}}`...)
	return nil
}
