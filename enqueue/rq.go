package enqueue

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/adler32"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/jsontext"
	"github.com/fdengine/fullduplex/internal/pickle"
	"github.com/fdengine/fullduplex/redis"
)

// RQOptions configure [NewRQ].
type RQOptions struct {
	Queue string // default "default"
	JSON  bool   // the workers use rq.serializers.JSONSerializer instead of pickle
	// Producer has the options for replicas, order, memory and timeouts. Leave Key and Left unset.
	Producer redis.ProducerOptions
}

// NewRQ returns a producer for an RQ queue. Its jobs may have Args, Kwargs, ID, Due, Tries and
// Timeout, which is 180 seconds by default. Due jobs need a worker with --with-scheduler. It does no
// I/O; an error means that o is not valid, or that c is a cluster.
func NewRQ(c *redis.Client, o RQOptions) (*Producer, error) {
	queue := cmp.Or(o.Queue, "default")
	if err := checkSetup(c, queue, o.Producer); err != nil {
		return nil, err
	}
	if strings.HasSuffix(queue, ":intermediate") {
		return nil, &FieldError{"Queue", "names the list in which RQ keeps the started jobs of another queue"}
	}
	if isCluster(c) {
		return nil, errors.New("enqueue: RQ does not work on Redis Cluster")
	}
	r := &rq{name: queue, list: "rq:queue:" + queue, scheduled: "rq:scheduled:" + queue, json: o.JSON}
	p := &Producer{features: features{framework: "RQ", args: true, kwargs: true, tries: true, timeout: true}, encoder: r}
	if err := p.useScript(c, r.list, rqScript, o.Producer); err != nil {
		return nil, err
	}
	return p, nil
}

// rqScript takes the set of queues, the list or sorted set, and the job's hash. The rest of ARGV is
// the queue's name, the task, the timeout, the number of retries, the time, the due time or 0, the id
// and the data.
var rqScript = redis.NewScript(scriptHead + `if not BATCH.registered then
 call('SADD', KEYS[1], 'rq:queue:' .. ARGV[2])
 BATCH.registered = true
end
local now, immediate = ARGV[6], ARGV[7] == '0'
if immediate then
 call('HSET', hash, 'data', ARGV[9], 'status', 'queued', 'origin', ARGV[2], 'description', ARGV[3], 'timeout', ARGV[4], 'created_at', now, 'enqueued_at', now)
else
 call('HSET', hash, 'data', ARGV[9], 'status', 'scheduled', 'origin', ARGV[2], 'description', ARGV[3], 'timeout', ARGV[4], 'created_at', now)
end
if ARGV[5] ~= '0' then call('HSET', hash, 'retries_left', ARGV[5]) end
if immediate then queued = try('RPUSH', KEYS[2], ARGV[8]) else queued = try('ZADD', KEYS[2], ARGV[7], ARGV[8]) end
` + undoUnlessQueued)

// rq encodes a job as the fields of a hash. Its data is the function, no instance, the positional
// arguments and the named ones.
type rq struct {
	name, list, scheduled string
	json                  bool
}

const rqTimeoutSeconds = 180

func (r *rq) encode(m *message) (err error) {
	if strings.TrimLeft(m.ID, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-") != "" {
		return &FieldError{"ID", "RQ allows only ASCII letters, digits, _ and -"}
	}
	data := append(jsontext.AppendString(append(m.scratch, '['), m.Task), ",null,"...)
	if data, err = m.appendArgsAndKwargs(data); err != nil {
		return err
	}
	data = append(data, ']')
	start := 0
	if !r.json {
		start, data = len(data), pickle.AppendTuple(data, data, 2)
	}
	m.body = appendZlib(m.body, data[start:])
	m.scratch = m.now.UTC().AppendFormat(data[:0], "2006-01-02T15:04:05.000")
	m.scratch = append(m.scratch, "000Z"...) // whole milliseconds, so that many jobs share the word

	hash, target, due := m.identify("rq:job:"), r.list, "0"
	if m.delayed() {
		target, due = r.scheduled, strconv.FormatInt(m.dueBy(time.Second).Unix(), 10)
	}
	timeout, retries := strconv.FormatInt(m.timeoutSeconds(rqTimeoutSeconds), 10), strconv.Itoa(max(m.Tries-1, 0))
	m.keys = append(m.keys, "rq:queues", target, hash)
	m.args = append(m.args, m.mayExist(), r.name, m.Task, timeout, retries, m.scratch, due, m.id, m.body)
	return nil
}

// appendZlib appends data as a zlib stream of stored blocks (RFC 1950 and 1951). Compressing would
// cost more than all the rest of a typical job.
func appendZlib(dst, data []byte) []byte {
	dst = append(dst, 0x78, 0x01)
	for rest, final := data, byte(0); final == 0; {
		n := min(len(rest), math.MaxUint16)
		if n == len(rest) {
			final = 1
		}
		dst = binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(append(dst, final), uint16(n)), ^uint16(n))
		dst, rest = append(dst, rest[:n]...), rest[n:]
	}
	return binary.BigEndian.AppendUint32(dst, adler32.Checksum(data))
}
