package beanstalkd

import (
	"errors"
	"fmt"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// Error replies of the server, for use with errors.Is.
var (
	ErrNotFound      = error(&ServerError{"NOT_FOUND"})     // no such job or tube, or no reservation on this connection
	ErrTimedOut      = error(&ServerError{"TIMED_OUT"})     // the timeout of ReserveWithTimeout expired
	ErrDeadlineSoon  = error(&ServerError{"DEADLINE_SOON"}) // the TTR of a reserved job is about to expire
	ErrNotIgnored    = error(&ServerError{"NOT_IGNORED"})   // the last watched tube cannot be ignored
	ErrDraining      = error(&ServerError{"DRAINING"})      // the server accepts no more jobs
	ErrJobTooBig     = error(&ServerError{"JOB_TOO_BIG"})   // also returned for a Put above Options.MaxJobSize
	ErrOutOfMemory   = error(&ServerError{"OUT_OF_MEMORY"})
	ErrInternalError = error(&ServerError{"INTERNAL_ERROR"})
	// ErrBuried means that the server ran out of memory during a Release and buried the job
	// instead.
	ErrBuried = error(&ServerError{"BURIED"})
)

// Errors that the client detects itself.
var (
	// ErrNoReply is returned by the reply accessors of a Cmd that has no reply. The error from Do,
	// or the one passed to the completion, gives the reason.
	ErrNoReply = errors.New("beanstalkd: command has no reply")
	// ErrOtherTube means that a command names a tube other than the Options.Tube of its Client or
	// Consumer; see Options.ManyTubes.
	ErrOtherTube = errors.New("beanstalkd: client is set up for another tube")
	// ErrReservationLost matches every *LostError.
	ErrReservationLost = errors.New("beanstalkd: reservation lost")
)

// ServerError is an error reply from the server. [fdengine.FateOf] reports it as Answered.
type ServerError struct {
	Code string // the reply word, such as NOT_FOUND
}

func refused(w beanstalk.Word) *ServerError { return &ServerError{w.String()} }

func (e *ServerError) Error() string { return "beanstalkd: " + e.Code }

// Is matches every ServerError of the same code.
func (e *ServerError) Is(target error) bool {
	t, ok := target.(*ServerError)
	return ok && t.Code == e.Code
}

// Fate returns carry.Answered.
func (e *ServerError) Fate() carry.Fate { return carry.Answered }

// WrongTubeError means that the server refused a `use`, and then ran the command that followed it
// in the previously used tube.
type WrongTubeError struct {
	Tube string       // the intended tube
	ID   uint64       // id of the job stored in the wrong tube; 0 if no job was stored
	Err  *ServerError // the error reply to the `use`
}

func (e *WrongTubeError) Error() string {
	return fmt.Sprintf("beanstalkd: tube %s was refused (%s), so the command ran in the previous tube (job %d)",
		e.Tube, e.Err.Code, e.ID)
}

func (e *WrongTubeError) Unwrap() error { return e.Err }

// UnexpectedError means that a reply is not valid for its command. Requests and replies were out of
// sync, so the connection was closed. The command may have run.
type UnexpectedError struct {
	Command string
	Reply   string // the reply's first word, or why the reply could not be parsed
}

func (e *UnexpectedError) Error() string {
	return fmt.Sprintf("beanstalkd: %s was answered with %s", e.Command, e.Reply)
}

// Fate returns carry.MaybeExecuted.
func (e *UnexpectedError) Fate() carry.Fate { return carry.MaybeExecuted }

// TornError is the cause of a reserve's error when the server made several deliveries, not
// necessarily of the same job, and no body could be read. Each time, either the body had the wrong
// length or no line ending, or the connection failed in mid-body.
//
// A beanstalkd that was killed while writing a job to its binlog may hold such a damaged job. The
// job stays in its tube, so the next Reserve may get it again. Unless the connections fail for
// another reason, delete the job by its ID with Consumer.Do.
type TornError struct {
	ID    uint64 // id of the last job that arrived incomplete
	Times int    // number of incomplete deliveries
	Cause error  // the error that closed the last connection
}

func (e *TornError) Error() string {
	return fmt.Sprintf("beanstalkd: incomplete job body in %d reservations, most recently job %d: %v", e.Times, e.ID, e.Cause)
}

func (e *TornError) Unwrap() error { return e.Cause }

// LostError means that the Consumer no longer holds a job: the connection that reserved it is gone,
// or its time to run has expired. It matches ErrReservationLost. [fdengine.FateOf] reports whether
// the failed command may have run.
type LostError struct {
	ID    uint64
	Cause error // the command's error: an *fdengine.CallError, or ErrNotFound
}

func (e *LostError) Error() string {
	unless := ""
	if fdengine.FateOf(e.Cause) == carry.MaybeExecuted {
		unless = ", unless this command was still carried out"
	}
	return fmt.Sprintf("beanstalkd: reservation lost, the server hands job %d out again%s: %v", e.ID, unless, e.Cause)
}

// Is matches ErrReservationLost.
func (e *LostError) Is(target error) bool { return target == ErrReservationLost }

func (e *LostError) Unwrap() error { return e.Cause }

// Recognise classifies an error reply for cluster.NewEquals, which decides whether to try another
// server. A server that is draining or out of memory has not stored the job, so the result for it
// is policy.NotAccepting.
func Recognise(err error) policy.Reason {
	switch {
	case errors.As(err, new(*WrongTubeError)): // the command ran, although in the wrong tube
		return policy.TaskFailed
	case errors.Is(err, ErrDraining), errors.Is(err, ErrOutOfMemory):
		return policy.NotAccepting
	case errors.Is(err, ErrJobTooBig), errors.Is(err, ErrNotFound):
		return policy.InvalidRequest
	}
	return policy.Unclassified
}
