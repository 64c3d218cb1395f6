package beanstalkd

import (
	"errors"
	"fmt"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster/policy"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/beanstalk"
)

// What a server says instead of doing what it was asked, for errors.Is.
var (
	ErrNotFound      error = &ServerError{"NOT_FOUND"}     // no such job, tube, or reservation of this connection
	ErrTimedOut      error = &ServerError{"TIMED_OUT"}     // the timeout of ReserveWithTimeout expired
	ErrDeadlineSoon  error = &ServerError{"DEADLINE_SOON"} // a job held by this Consumer is about to be taken back
	ErrNotIgnored    error = &ServerError{"NOT_IGNORED"}   // the last tube that is watched
	ErrDraining      error = &ServerError{"DRAINING"}      // the server takes no more jobs
	ErrJobTooBig     error = &ServerError{"JOB_TOO_BIG"}   // also of a Put that was not sent for that reason
	ErrOutOfMemory   error = &ServerError{"OUT_OF_MEMORY"}
	ErrInternalError error = &ServerError{"INTERNAL_ERROR"}
	// ErrBuried is the error of a Release for which the server had no memory: it has buried the job.
	ErrBuried error = &ServerError{"BURIED"}
)

// Classes of errors that are found on this side.
var (
	// ErrNoReply is what the methods of a Cmd that read its reply return when there is none; the error
	// of Do or of the completion says why.
	ErrNoReply = errors.New("beanstalkd: command has no reply")
	// ErrOtherTube is the error of a command for another tube than its Client or Consumer is set up
	// for; see Options.ManyTubes.
	ErrOtherTube = errors.New("beanstalkd: client is set up for another tube")
	// ErrReservationLost is the class of every *LostError.
	ErrReservationLost = errors.New("beanstalkd: reservation lost")
)

// ServerError is what the server said instead of doing what it was asked. It is an answer.
type ServerError struct {
	Code string // the word, in capitals
}

func refused(w beanstalk.Word) *ServerError { return &ServerError{w.String()} }

func (e *ServerError) Error() string { return "beanstalkd: " + e.Code }

// Is matches every ServerError of the same code.
func (e *ServerError) Is(target error) bool {
	t, ok := target.(*ServerError)
	return ok && t.Code == e.Code
}

// Fate is Answered.
func (e *ServerError) Fate() carry.Fate { return carry.Answered }

// WrongTubeError says that the server refused to use a tube, and carried out the command behind that in
// the tube that was used before.
type WrongTubeError struct {
	Tube string       // the one that was meant
	ID   uint64       // of the job stored elsewhere; 0 when the command stored none
	Err  *ServerError // the refusal
}

func (e *WrongTubeError) Error() string {
	return fmt.Sprintf("beanstalkd: tube %s was refused (%s), so the command ran in the previous tube (job %d)",
		e.Tube, e.Err.Code, e.ID)
}

func (e *WrongTubeError) Unwrap() error { return e.Err }

// UnexpectedError says that a reply cannot be one to its command: the connection was out of step, and
// was cut. The command may have been carried out.
type UnexpectedError struct {
	Command string
	Reply   string // its first word, or why it could not be read
}

func (e *UnexpectedError) Error() string {
	return fmt.Sprintf("beanstalkd: %s was answered with %s", e.Command, e.Reply)
}

// Fate is MaybeExecuted.
func (e *UnexpectedError) Fate() carry.Fate { return carry.MaybeExecuted }

// TornError says, as the cause of a reserve's error, that jobs were handed out several times and none
// could be read: what followed the announcement was not a body of that length with a line end, or the
// connection died before. A beanstalkd that was killed while it wrote a job to its binlog may have such
// a job. It is in its tube still, and the next Reserve may meet it again: delete it by its ID with
// Consumer.Do, unless connections break there for another reason.
type TornError struct {
	ID    uint64 // of the last of them
	Times int    // that a job was announced
	Cause error  // that ended the last connection
}

func (e *TornError) Error() string {
	return fmt.Sprintf("beanstalkd: incomplete job body in %d reservations, most recently job %d: %v", e.Times, e.ID, e.Cause)
}

func (e *TornError) Unwrap() error { return e.Cause }

// LostError says that a job is not this Consumer's any more: the connection that reserved it is gone,
// or its time to run is over. It matches ErrReservationLost. Its fate is that of the command.
type LostError struct {
	ID    uint64
	Cause error // of the command: an *fdengine.CallError, or ErrNotFound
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

// Recognise says what an answer means for other servers, for cluster.NewEquals: one that takes no jobs
// now, since it drains or has no memory, has stored none.
func Recognise(err error) policy.Reason {
	switch {
	case errors.As(err, new(*WrongTubeError)): // it was carried out
		return policy.TaskFailed
	case errors.Is(err, ErrDraining), errors.Is(err, ErrOutOfMemory):
		return policy.NotAccepting
	case errors.Is(err, ErrJobTooBig), errors.Is(err, ErrNotFound):
		return policy.InvalidRequest
	}
	return policy.Unclassified
}
