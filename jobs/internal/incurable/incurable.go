// Package incurable marks node failures that a restart cannot fix.
package incurable

import "errors"

type marked struct{ error }

func (m marked) Unwrap() error { return m.error }

// Mark wraps err, without changing its text, so that [Is] returns true for it. Mark(nil) returns
// nil.
func Mark(err error) error {
	if err == nil {
		return nil
	}
	return marked{err}
}

// Is reports whether err or one of its causes is marked.
func Is(err error) bool {
	_, ok := errors.AsType[marked](err)
	return ok
}
