package jobdtest

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStallingLeaderOutboundConnectionsForcesElection(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3)
	old := f.start(f.Nodes)
	f.submit(5)
	release := f.Network.Hold(func(flow Flow) bool { return flow.Peer && flow.Dialer() == old })
	defer release()
	require.NoError(t, Await(f.ctx, "the leader to step down", func() error { return old.CheckMetric("jobd_primary", 0) }))
	require.NotSame(t, old, f.leader(f.Nodes))
	f.requireIntact()
}

func TestClientReplaysExecutedRequestAfterLostReply(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	n := f.start(f.Nodes)
	replies := func(flow Flow) bool { return flow.Reply }
	release := f.Network.Hold(replies)
	executed := make(chan error, 1)
	go func() {
		executed <- Await(f.ctx, "the job", func() error { return n.CheckMetric(`jobd_jobs_waiting{queue="kept"}`, 1) })
		f.Network.Cut(replies)
		release()
	}()
	s, err := f.Client.Submit(f.ctx, keptJob("replayed"))
	require.NoError(t, <-executed)
	require.NoError(t, err)
	require.Greater(t, s.Sends, 1)
	require.Equal(t, []string{"replayed"}, f.kept())
}
