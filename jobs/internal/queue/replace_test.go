package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestAReplaceKeepsTotalsAndExpiresOnlyItsOwnRetry(t *testing.T) {
	r := newRig(t)
	submit := func(q wire.Submit) error {
		_, err := wire.ReadIndex(r.apply(q))
		return err
	}
	began := r.at
	require.NoError(t, submit(wire.Submit{Job: testJob("a"), Since: began}))
	require.NoError(t, r.do(wire.Cancel{ID: "a"}))
	replace := wire.Submit{Job: testJob("a"), Since: began, Replace: "x"}
	require.NoError(t, submit(replace))
	require.EqualValues(t, 2, r.Queues()[0].Submitted)
	require.NoError(t, submit(wire.Submit{Job: testJob("b"), Since: began}), "nothing was forgotten")
	require.NoError(t, r.do(wire.Cancel{ID: "a"}))
	require.ErrorIs(t, submit(replace), wire.Exists)
	r.pass(wire.Keep + time.Second)
	require.ErrorIs(t, submit(replace), wire.Expired)
}
