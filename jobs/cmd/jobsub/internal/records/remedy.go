package records

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// Remedy is a set of options that make a job of input which is otherwise refused.
type Remedy uint8

// The remedies up to SamePayload are the kinds of --allow.
const (
	Null           Remedy = 1 << iota // \N in a table, or NULL as the queue of a set
	UndefinedBytes                    // bytes that Windows-1252 does not define
	LargeIntegers                     // integers that a worker would round
	OtherQueues                       // a second queue for one list or tube
	Binary                            // an input that looks like binary data or an SQL dump
	SamePayload                       // a template without a column
	AsIs                              // a row that seems to be no data
	Encoding                          // a row that is not UTF-8
)

// Kinds has the names that --allow takes, in the order of their bits. It is read-only.
var Kinds = []string{"null", "undefined-bytes", "large-integers", "other-queues", "binary", "same-payload"}

// ParseKinds returns the remedies in a comma-separated list of Kinds.
func ParseKinds(list string) (all Remedy, _ error) {
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(Kinds, strings.TrimSpace(name))
		if i < 0 {
			return 0, fmt.Errorf("want any of %s", strings.Join(Kinds, ","))
		}
		all |= 1 << i
	}
	return all, nil
}

// Has reports whether r includes one of others.
func (r Remedy) Has(others Remedy) bool { return r&others != 0 }

// String returns a single remedy as it is typed.
func (r Remedy) String() string {
	switch r {
	case AsIs:
		return "--as-is"
	case Encoding:
		return "--encoding windows-1252"
	}
	return "--allow " + Kinds[bits.TrailingZeros8(uint8(r))]
}

// Doubt returns the error for a record that is probably a mistake because of cause, and that r sends.
func (r Remedy) Doubt(cause error) error { return &doubtError{cause, r} }

type doubtError struct {
	cause  error
	remedy Remedy
}

func (e *doubtError) Error() string {
	return fmt.Sprintf("%v; %v sends such records", e.cause, e.remedy)
}
func (e *doubtError) Unwrap() error { return e.cause }

// RemedyOf returns the option that the error of a corrupt record names, or 0.
func RemedyOf(err error) Remedy {
	if e, ok := errors.AsType[*doubtError](err); ok {
		return e.remedy
	}
	if errors.Is(err, ErrEncoding) {
		return Encoding
	}
	return 0
}
