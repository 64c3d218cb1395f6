// Package incurable marks the failures of a node that a restart does not cure.
package incurable

import "errors"

type marked struct{ error }

func (m marked) Unwrap() error { return m.error }

// Mark returns an error with the same text and causes, for which [Is] holds. Mark(nil) is nil.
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
