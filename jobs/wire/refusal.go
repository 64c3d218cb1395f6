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

// Not here: the command has not run and may go to the primary, in order. The connection is of no
// more use.
const (
	Redirect Word = "REDIRECT" // Addr is the primary
	NoMaster Word = "NOMASTER" // this node knows none
	NotReady Word = "NOTREADY" // about to be the primary, or no longer of this connection's term
)

// Later: the command has not run and may be sent again here, after Retry.
const (
	Busy     Word = "BUSY"
	DiskFull Word = "DISKFULL"
)

// Uncertain: the command may have run; the node lost its role meanwhile. With the same id or token
// it may be sent again, on a connection to the primary.
const Uncertain Word = "UNCERTAIN"

// Answers: the command has changed nothing, and would not if it came again.
const (
	Exists    Word = "EXISTS"   // a job with this id, queue and payload exists at Index
	Conflict  Word = "CONFLICT" // the id is another job's
	Expired   Word = "EXPIRED"  // the submit is too old to be deduplicated
	NoJob     Word = "NOJOB"
	Ended     Word = "ENDED" // or, for RETRY, not failed; for RESCHEDULE, not waiting
	Stale     Word = "STALE"
	NotJoined Word = "NOTJOINED"
	NoAuth    Word = "NOAUTH"
	Invalid   Word = "INVALID" // Text says what is wrong with the request
)

// Final for this request, which has changed nothing. A later one may succeed.
const (
	Full        Word = "FULL"        // a limit is reached; Text names it
	Unsupported Word = "UNSUPPORTED" // the cluster's version is below the request's [MinVersion]
)

func (w Word) Error() string { return string(w) }

// NotHere reports whether the command did not run and belongs on a connection to the primary.
func (w Word) NotHere() bool { return w == Redirect || w == NoMaster || w == NotReady }

// Later reports whether the command did not run and may be sent again on the same connection.
func (w Word) Later() bool { return w == Busy || w == DiskFull }

// Refusal is an error reply:
//
//	WORD [term=n] [retry=ms] [index=n] [addr=host:port] [state=name] text
type Refusal struct {
	Word  Word
	Term  uint64        // of the node that refuses; 0 = it does not matter
	Retry time.Duration // when to come back; 0 = it does not say
	Index uint64
	Addr  string
	Text  string // of one line
	State State  // of the job that Exists; empty from a server that predates cluster version 4
}

func (r *Refusal) Error() string { return string(r.append(nil)) }

// Is makes errors.Is(err, wire.Stale) true for a refusal with that word.
func (r *Refusal) Is(target error) bool { return target == r.Word }

// Fate is what fdengine.FateOf says of a refusal that reaches a caller: the server has answered.
func (r *Refusal) Fate() carry.Fate { return carry.Answered }

// Refuse makes a refusal without further fields.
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

// asRefusal turns an error reply into a *Refusal and leaves other errors as they are. A word that
// this version does not know is kept: it is an answer.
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
