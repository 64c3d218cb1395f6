package redis

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// These promises rest on the script that each batch runs. A plain transaction cannot keep them.

// follow makes s a replica of primary, and waits until it has that server's data.
func follow(t *testing.T, s, primary *testserver.Redis) {
	host, port, err := net.SplitHostPort(primary.Addr())
	require.NoError(t, err)
	primary.Text("CONFIG", "SET", "repl-diskless-sync-delay", "0")
	primary.Text("REPLICAOF", "NO", "ONE")
	s.Text("REPLICAOF", host, port)

	primary.Text("SET", "primary", primary.Addr())
	pollUntil(t, func() bool {
		seen, _ := s.Do("GET", "primary")
		return seen == primary.Addr()
	})
}

// The copy reaches its server on a session that the client cannot kill, after that server is the primary again.
func TestADelayedCopyAddsNothingAfterAFailback(t *testing.T) {
	t.Parallel()
	a, b := testserver.StartReplicated(t)
	for _, form := range []producerForm{fastForm, scriptForm} {
		a.Text("FLUSHALL")
		r := newProducerRig(t, a, form, Options{})
		require.NoError(t, r.add("first"))
		copies := make(chan producerRequest, 1)
		r.onNextBatch(func(w producerRequest) bool { copies <- w; return true })
		require.NoError(t, r.add("late"))
		require.NoError(t, a.Replicated(1))

		follow(t, a, b)
		follow(t, b, a)
		r.deliver(<-copies)
		require.Equal(t, []string{"first", "late"}, r.stored(), form.name)
	}
}

func TestAFailedPushIsNoSuccessOnceItsCauseIsGone(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		require.NoError(t, r.add("first"))
		r.do("SET", "jobs", "text")
		r.loseNextReply(func() { r.do("DEL", "jobs") })

		if err := r.add("job"); err == nil {
			require.Equal(t, []string{"job"}, r.stored())
		} else {
			require.ErrorContains(t, err, "WRONGTYPE")
			require.Empty(t, r.stored())
		}
	})
}

// A server keeps its clients when it becomes a replica, loses data in the synchronization, and is promoted again.
func TestARollbackUnderALiveConnectionIsReported(t *testing.T) {
	t.Parallel()
	a, b := testserver.StartReplicated(t)
	r := newProducerRig(t, a, fastForm, logTo(new(lockedBuffer)))
	require.NoError(t, r.add("kept"))
	follow(t, b, a)
	b.Text("REPLICAOF", "NO", "ONE")
	require.NoError(t, r.add("lost"))
	follow(t, a, b)
	a.Text("REPLICAOF", "NO", "ONE")

	r.loseNextReply(func() {})
	require.NoError(t, r.add("later"))
	require.Equal(t, []string{"kept", "later"}, r.stored())
	require.Equal(t, &LossError{Jobs: 1, Since: 1, Located: true}, second(r.Shutdown(bg)))
}

func TestTheLossOfAJobThatFoundNoLaneIsReported(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		for _, job := range []string{"on the first lane", "finds it missing"} {
			require.NoError(t, r.add(job))
			r.do("FLUSHALL")
		}
		require.Equal(t, 2, lostAtShutdown(t, r.Shutdown))
	})
}
