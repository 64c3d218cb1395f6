package jobs_test

import (
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// A string can alias a buffer that its owner reuses, so none is read after the call that took it.
func TestStringsMayBeOverwrittenAfterTheCall(t *testing.T) {
	_, c := single(t)
	buffer := []byte("a")
	alias := unsafe.String(&buffer[0], 1)
	inQueue, view := c.All(t.Context(), jobs.Query{Queue: alias, Full: true}), c.WithRequestID(alias)
	submitted := ""
	for s, err := range c.SubmitAll(t.Context(), func(yield func(jobs.Job) bool) {
		for _, buffer[0] = range []byte("abc") {
			yield(jobs.Job{ID: alias, Queue: alias, Payload: buffer})
		}
	}) {
		require.NoError(t, err)
		submitted += s.ID
	}
	require.Equal(t, "abc", submitted)
	listed := ""
	for j, err := range inQueue {
		require.NoError(t, err)
		listed += j.ID + string(j.Payload)
	}
	require.Equal(t, "aa", listed)
	require.NoError(t, view.Cancel(t.Context(), "b"))
	require.NoError(t, c.WithRequestID("a").Cancel(t.Context(), "b"), "a repeated request gets the first result")
}
