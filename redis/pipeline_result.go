package redis

import "sync/atomic"

// Result is the outcome of one command of a [Pipeline]. It reports ErrNoReply until Exec or
// [StartedPipeline.Wait] fills it in, and never changes afterwards. Results are allocated in blocks,
// so store the value rather than the Result if you keep it for long.
type Result[T any] struct {
	value  T
	err    error
	decode func(*decoder) T // nil once the Result has its outcome
	// pending is 1 until value and err are set. It is accessed atomically, because Wait may run on
	// another goroutine. An atomic type would make go vet reject programs that copy a Result.
	pending uint32
}

// finish publishes the outcome.
func (r *Result[T]) finish(err error) {
	r.err, r.decode = err, nil
	atomic.StoreUint32(&r.pending, 0)
}

// Status is the Result of a command that returns no value.
type Status = Result[struct{}]

// Result returns the value and error, as the Client method for the same command would.
func (r *Result[T]) Result() (T, error) {
	if atomic.LoadUint32(&r.pending) != 0 {
		var zero T
		return zero, ErrNoReply
	}
	return r.value, r.err
}

// Val returns the value, which is zero after an error.
func (r *Result[T]) Val() T {
	value, _ := r.Result()
	return value
}

// Err returns the command's own error.
func (r *Result[T]) Err() error {
	_, err := r.Result()
	return err
}

// NewResult returns a completed Result, for test doubles. If err is not nil, the value is zero.
func NewResult[T any](value T, err error) *Result[T] {
	if err != nil {
		return &Result[T]{err: err}
	}
	return &Result[T]{value: value}
}

// decodedStatus is a Status whose decoder must run, because it stores the reply in a destination
// that the caller passed.
type decodedStatus struct{ *Status }

func (s decodedStatus) settle(call *typedCall, err error) error {
	if err == nil {
		_, err = decodeCall(call, s.decode)
	}
	s.finish(err)
	return err
}

// pendingResult is a Result of any type.
type pendingResult interface {
	// settle decodes the call's reply unless sending it failed, and returns the Result's error.
	settle(call *typedCall, sendErr error) error
}

func (r *Result[T]) settle(call *typedCall, err error) error {
	_, status := pendingResult(r).(*Status)
	if err == nil && !call.noop && !(status && call.answer.answered) {
		r.value, err = decodeCall(call, r.decode)
	}
	r.finish(err)
	return err
}

// resultSlabs allocates Results in blocks. A Result is never reused, so a caller may keep it.
type resultSlabs struct {
	byType []interface{ drop() }
	bytes  int // total size of the replies decoded since trim last dropped the blocks of Results
}

const (
	minSlab, maxSlab = 8, 512 // smallest and largest number of Results in a block
	// Results are allocated in blocks, and a partly used block keeps its earlier Results' replies
	// alive. maxSlabBytes limits the total size of those replies.
	maxSlabBytes = 256 << 10
)

type resultSlab[T any] struct {
	block []Result[T]
	used  int
}

func (s *resultSlab[T]) drop() { s.block = nil }

// newResult returns a Result that decode will fill.
func newResult[T any](all *resultSlabs, decode func(*decoder) T) *Result[T] {
	var s *resultSlab[T]
	for i := 0; i < len(all.byType) && s == nil; i++ {
		s, _ = all.byType[i].(*resultSlab[T])
	}
	if s == nil {
		s = new(resultSlab[T])
		all.byType = append(all.byType, s)
	}
	if s.used >= len(s.block) {
		s.block, s.used = make([]Result[T], min(max(2*s.used, minSlab), maxSlab)), 0
	}
	r := &s.block[s.used]
	s.used++
	r.decode, r.pending = decode, 1
	return r
}

// trim drops the partly used blocks of Results if their completed Results keep more than
// maxSlabBytes of replies alive.
func (all *resultSlabs) trim() {
	if all.bytes > maxSlabBytes {
		for _, s := range all.byType {
			s.drop()
		}
		all.bytes = 0
	}
}
