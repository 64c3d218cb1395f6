package enqueue

import (
	"cmp"
	"encoding/binary"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

// AsynqOptions configure [NewAsynq].
type AsynqOptions struct {
	Queue string // default "default"
	// Producer has the options for replicas, order, memory and timeouts. Leave Key and Left unset.
	Producer redis.ProducerOptions
}

// NewAsynq returns a producer for an asynq queue, on one server or a cluster. Its jobs may have
// Payload, ID, Due, Tries and Timeout. As with asynq's client, the defaults are 25 retries and 30
// minutes. It does no I/O; an error means that o is not valid.
func NewAsynq(c *redis.Client, o AsynqOptions) (*Producer, error) {
	queue := cmp.Or(o.Queue, "default")
	if err := checkSetup(c, queue, o.Producer); err != nil {
		return nil, err
	}
	if strings.ContainsAny(queue, "{}") {
		return nil, &FieldError{"Queue", "must have no brace, because asynq uses the name as a hash tag"}
	}
	prefix := "asynq:{" + queue + "}:"
	a := &asynq{queue: queue, pending: prefix + "pending", scheduled: prefix + "scheduled", taskPrefix: prefix + "t:"}
	p := &Producer{
		features:     features{framework: "asynq", payload: true, tries: true, timeout: true},
		encoder:      a,
		registration: &registration{client: c, set: "asynq:queues", name: queue}, // in another slot than the queue
	}
	if err := p.useScript(c, a.pending, asynqScript, o.Producer); err != nil {
		return nil, err
	}
	return p, nil
}

// asynqScript takes the list or sorted set, and the task's hash. The rest of ARGV is the task's state,
// its timeout, its time, its id and its message. The time is the current one in nanoseconds for a
// pending task, and the due time in seconds for a scheduled one.
//
// The fields timeout and deadline repeat the message's. Without them, a worker of asynq 0.19 takes
// the task from the queue and never runs it.
var asynqScript = redis.NewScript(scriptHead + `if ARGV[2] == 'pending' then
 call('HSET', hash, 'msg', ARGV[6], 'state', 'pending', 'pending_since', ARGV[4], 'timeout', ARGV[3], 'deadline', '0')
 queued = try('LPUSH', KEYS[1], ARGV[5])
else
 call('HSET', hash, 'msg', ARGV[6], 'state', 'scheduled', 'timeout', ARGV[3], 'deadline', '0')
 queued = try('ZADD', KEYS[1], ARGV[4], ARGV[5])
end
` + undoUnlessQueued)

// asynq encodes a job as a protobuf message.
type asynq struct{ queue, pending, scheduled, taskPrefix string }

// The numbers of the message's fields, and the defaults of asynq's client.
const (
	asynqType, asynqPayload, asynqID, asynqQueue, asynqRetry, asynqTimeout = 1, 2, 3, 4, 5, 8

	asynqTries, asynqTimeoutSeconds = 26, 30 * 60
)

func (a *asynq) encode(m *message) error {
	hash := m.identify(a.taskPrefix)
	b := appendBytesField(appendBytesField(m.body, asynqType, m.Task), asynqPayload, m.Payload)
	b = appendBytesField(appendBytesField(b, asynqID, m.id), asynqQueue, a.queue)
	b = appendIntField(b, asynqRetry, int64(cmp.Or(m.Tries, asynqTries)-1))
	timeout := m.timeoutSeconds(asynqTimeoutSeconds)
	m.body = appendIntField(b, asynqTimeout, timeout)
	if m.delayed() {
		m.scratch = strconv.AppendInt(m.scratch, m.dueBy(time.Second).Unix(), 10)
		m.keys, m.args = append(m.keys, a.scheduled, hash), append(m.args, m.mayExist(), "scheduled", timeout, m.scratch, m.id, m.body)
		return nil
	}
	m.scratch = strconv.AppendInt(m.scratch, m.now.UnixMilli()*1e6, 10)
	m.keys, m.args = append(m.keys, a.pending, hash), append(m.args, m.mayExist(), "pending", timeout, m.scratch, m.id, m.body)
	return nil
}

// appendBytesField appends a length-delimited protobuf field, unless it is empty.
func appendBytesField[T string | []byte](dst []byte, field byte, value T) []byte {
	if len(value) == 0 {
		return dst
	}
	return append(binary.AppendUvarint(append(dst, field<<3|2), uint64(len(value))), value...)
}

// appendIntField appends a protobuf varint field, unless it is zero.
func appendIntField(dst []byte, field byte, value int64) []byte {
	if value == 0 {
		return dst
	}
	return binary.AppendUvarint(append(dst, field<<3), uint64(value))
}
