package wire

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Word is the error code that starts a [Refusal]. Match it with [errors.Is].
type Word string

// These codes mean that the node does not serve this connection. The command has not run, and may
// be resent to the primary in its original order. The connection cannot be used again.
const (
	Redirect Word = "REDIRECT" // Refusal.Addr is the primary's address
	NoMaster Word = "NOMASTER" // this node knows of no primary
	NotReady Word = "NOTREADY" // the node is about to be the primary, or the connection is from an earlier term
)

// These codes mean that the command has not run, and may be resent on the same connection after
// Refusal.Retry.
const (
	Busy     Word = "BUSY"
	DiskFull Word = "DISKFULL"
)

// Uncertain means that the command may have run, because the node lost its leadership meanwhile.
// The command may be resent to the primary with the same id or token.
const Uncertain Word = "UNCERTAIN"

// These codes are final: the command changed nothing, and resending it would not either.
const (
	Exists    Word = "EXISTS"   // a job with this id, queue and payload exists; Refusal.Index is its index
	Conflict  Word = "CONFLICT" // the id belongs to a different job
	Expired   Word = "EXPIRED"  // the submit is too old to be deduplicated
	NoJob     Word = "NOJOB"
	Ended     Word = "ENDED" // the job has ended; RETRY gets this if the job has not failed, and RESCHEDULE if it is not waiting
	Stale     Word = "STALE"
	NotJoined Word = "NOTJOINED"
	NoAuth    Word = "NOAUTH"
	Invalid   Word = "INVALID" // the request is malformed; Refusal.Text has the details
)

// These codes are final for this request, which changed nothing. A later request may succeed.
const (
	Full        Word = "FULL"        // a limit is reached; Text names it
	Unsupported Word = "UNSUPPORTED" // the request needs a higher cluster version
)

func (w Word) Error() string { return string(w) }

// NotHere reports whether the command did not run and must be resent on a new connection to the
// primary.
func (w Word) NotHere() bool { return w == Redirect || w == NoMaster || w == NotReady }

// Later reports whether the command did not run and may be sent again on the same connection.
func (w Word) Later() bool { return w == Busy || w == DiskFull }

// Refusal is an error reply:
//
//	WORD [term=n] [retry=ms] [index=n] [addr=host:port] [state=name] text
type Refusal struct {
	Word  Word
	Term  uint64        // Raft term of the refusing node; 0 if irrelevant
	Retry time.Duration // suggested delay before a retry; 0 if unspecified
	Index uint64
	Addr  string
	Text  string // one-line explanation
	State State  // state of the existing job, with Exists
}

func (r *Refusal) Error() string { return string(r.append(nil)) }

// Is makes errors.Is(err, wire.Stale) true for a refusal with that word.
func (r *Refusal) Is(target error) bool { return target == r.Word }

// Fate returns carry.Answered, so fdengine.FateOf reports that the server answered the request.
func (r *Refusal) Fate() carry.Fate { return carry.Answered }

// Refuse returns a Refusal with the given code and formatted text.
func Refuse(w Word, format string, args ...any) *Refusal {
	return &Refusal{Word: w, Text: fmt.Sprintf(format, args...)}
}

func (r *Refusal) append(dst []byte) []byte {
	dst = append(dst, r.Word...)
	for _, f := range []struct {
		key string
		n   uint64
	}{{" term=", r.Term}, {" retry=", uint64(r.Retry.Milliseconds())}, {" index=", r.Index}} {
		if f.n != 0 {
			dst = strconv.AppendUint(append(dst, f.key...), f.n, 10)
		}
	}
	if r.Addr != "" {
		dst = append(append(dst, " addr="...), r.Addr...)
	}
	if r.State != "" {
		dst = append(append(dst, " state="...), r.State...)
	}
	if r.Text != "" {
		dst = append(append(dst, ' '), oneLine.Replace(r.Text)...)
	}
	return dst
}

var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

// AppendError writes err as a reply: a *Refusal as it is, anything else as INVALID.
func AppendError(dst []byte, err error) []byte {
	r, ok := errors.AsType[*Refusal](err)
	if !ok {
		r = Refuse(Invalid, "%v", err)
	}
	return append(r.append(append(dst, '-')), '\r', '\n')
}

// asRefusal converts an error reply to a *Refusal, and returns other errors unchanged. An unknown
// error code is preserved, and counts as a final reply.
func asRefusal(err error) error {
	e, ok := errors.AsType[resp.Error](err)
	if !ok {
		return err
	}
	word, rest, _ := strings.Cut(string(e), " ")
	r := &Refusal{Word: Word(word)}
	for rest != "" {
		field, after, _ := strings.Cut(rest, " ")
		key, value, _ := strings.Cut(field, "=")
		n, bad := strconv.ParseUint(value, 10, 63)
		switch {
		case key == "addr" && value != "":
			r.Addr = value
		case key == "state" && value != "":
			r.State = State(value)
		case key == "term" && bad == nil:
			r.Term = n
		case key == "retry" && bad == nil:
			r.Retry = time.Duration(min(n, 60_000)) * time.Millisecond
		case key == "index" && bad == nil:
			r.Index = n
		default:
			r.Text = rest
			return r
		}
		rest = after
	}
	return r
}
