package enqueue

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/internal/jsontext"
)

// encoder converts jobs to the format of one framework's queue. It does no I/O.
type encoder interface {
	// encode sets the id of m, and either its body or a script's keys and arguments. The error is a
	// *FieldError.
	encode(m *message) error
}

// message holds a job while it is encoded and submitted. Later calls reuse it through a pool.
type message struct {
	Job
	now time.Time

	id string
	// If keys is empty, body is pushed to the framework's list. Otherwise its script runs with keys
	// and args, which may refer to body. Words that rarely change come first, because a batch sends
	// those only once.
	body []byte
	keys []string
	args []any

	scratch []byte // for a part of the body that is encoded twice
}

var messages = sync.Pool{New: func() any { return new(message) }}

// maxKept is the size in bytes of the largest buffer that returns to the pool.
const maxKept = 1 << 20

func (m *message) release() {
	if cap(m.body) <= maxKept && cap(m.scratch) <= maxKept {
		clear(m.keys)
		clear(m.args)
		*m = message{body: m.body[:0], keys: m.keys[:0], args: m.args[:0], scratch: m.scratch[:0]}
		messages.Put(m)
	}
}

// delayed reports whether the job must wait for its due time.
func (m *message) delayed() bool { return m.Due.After(m.now) }

// appendArgs appends the positional arguments as a JSON array.
func (m *message) appendArgs(dst []byte) ([]byte, error) {
	dst, err := jsontext.AppendArray(dst, m.Args)
	if err != nil {
		return dst, &FieldError{"Args", err.Error()}
	}
	return dst, nil
}

// appendArgsAndKwargs appends the positional arguments, a comma, and the named ones as a JSON object.
func (m *message) appendArgsAndKwargs(dst []byte) (_ []byte, err error) {
	if dst, err = m.appendArgs(dst); err != nil {
		return dst, err
	}
	if dst, err = jsontext.AppendObject(append(dst, ','), m.Kwargs); err != nil {
		return dst, &FieldError{"Kwargs", err.Error()}
	}
	return dst, nil
}

// identify sets m.id to a copy of the job's ID, or else to a new UUID. It returns the id after prefix,
// which is the job's key in the frameworks that have one.
func (m *message) identify(prefix string) (key string) {
	var buf [128]byte
	text := append(append(buf[:0], prefix...), m.ID...)
	if m.ID == "" {
		text = appendUUID(text)
	}
	key = string(text)
	m.id = key[len(prefix):]
	return key
}

// random returns 128 bits from the runtime's generator, a ChaCha8 that the system has seeded.
func random() (b [16]byte) {
	binary.LittleEndian.PutUint64(b[:], rand.Uint64())
	binary.LittleEndian.PutUint64(b[8:], rand.Uint64())
	return b
}

// appendUUID appends a random UUID (RFC 9562, version 4).
func appendUUID(dst []byte) []byte {
	b := random()
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	for i := 0; i < len(b); i += 2 {
		if i >= 4 && i <= 10 {
			dst = append(dst, '-')
		}
		dst = hex.AppendEncode(dst, b[i:i+2])
	}
	return dst
}
