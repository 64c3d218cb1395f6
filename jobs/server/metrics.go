package server

import (
	"fmt"
	"io"
	"slices"

	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/node"
	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// metrics writes what Prometheus reads. The queues are those of this node, which may be behind.
func (s *Server) metrics(to io.Writer) {
	s.mu.Lock()
	conns, members := len(s.mu.conns), len(s.mu.members)
	s.mu.Unlock()
	gauge := func(name, help string, value int) {
		fmt.Fprintf(to, "# HELP %s %s\n# TYPE %s gauge\n%s %d\n", name, help, name, name, value)
	}
	gauge("jobd_primary", "Whether this node is the Raft leader.", bit(s.node.Term() != 0))
	gauge("jobd_ready", "Whether /readyz succeeds.", bit(s.node.Ready() == nil))
	gauge("jobd_voters", "Voting members of the cluster.", len(s.node.Nodes()))
	stalls := s.node.Stalls()
	stallMetrics(to, stalls)
	followerMetrics(to, s.node.Followers())
	gauge("jobd_connections", "Open client connections.", conns)
	gauge("jobd_members", "Connected workers, schedulers and API servers.", members)
	if slices.ContainsFunc(stalls, func(s node.Stall) bool { return s.Active && s.Cause == "disk" }) {
		return // the rest needs the state, which a hanging read keeps locked
	}
	limitMetrics(to, s.node.LimitStatus())
	var queues []queueMetrics
	var version int
	var sorted func() []wire.Queue
	s.node.View(func(st *queue.State) { version, sorted = st.Version(), st.BeginQueues() })
	for _, q := range sorted() {
		queues = append(queues, queueMetrics{q.Name, []uint64{
			uint64(q.Waiting), uint64(q.Delayed), uint64(q.Running), uint64(q.Failed), q.Submitted, q.Done, q.Failures,
		}})
	}
	gauge("jobd_cluster_version", "Version of the replicated state.", version)
	for i, m := range []struct{ name, kind, help string }{
		{"jobd_jobs_waiting", "gauge", "Jobs ready to be leased."},
		{"jobd_jobs_delayed", "gauge", "Jobs waiting for their due time or retry backoff."},
		{"jobd_jobs_running", "gauge", "Jobs leased to a worker."},
		{"jobd_jobs_failed", "gauge", "Permanently failed jobs within their retention period."},
		{"jobd_jobs_submitted_total", "counter", "Jobs created, excluding duplicate submits."},
		{"jobd_jobs_done_total", "counter", "Jobs completed successfully."},
		{"jobd_runs_failed_total", "counter", "Failed runs, including timeouts and expired leases."},
	} {
		fmt.Fprintf(to, "# HELP %s %s\n# TYPE %s %s\n", m.name, m.help, m.name, m.kind)
		for _, q := range queues {
			fmt.Fprintf(to, "%s{queue=%s} %d\n", m.name, text.Label(q.name), q.values[i])
		}
	}
}

type queueMetrics struct {
	name   string
	values []uint64
}

func stallMetrics(to io.Writer, stalls []node.Stall) {
	fmt.Fprint(to, "# HELP jobd_stalled Whether this node makes no progress.\n# TYPE jobd_stalled gauge\n")
	for _, s := range stalls {
		fmt.Fprintf(to, "jobd_stalled{cause=%s} %d\n", text.Label(s.Cause), bit(s.Active))
	}
	fmt.Fprint(to, "# HELP jobd_stepdowns_total Terms that this node gave up for lack of progress.\n# TYPE jobd_stepdowns_total counter\n")
	for _, s := range stalls {
		fmt.Fprintf(to, "jobd_stepdowns_total{cause=%s} %d\n", text.Label(s.Cause), s.StepDowns)
	}
}

// followerMetrics has samples only on the leader.
func followerMetrics(to io.Writer, followers []node.Follower) {
	gauge := func(name, help string, value func(node.Follower) int) {
		fmt.Fprintf(to, "# HELP %s %s\n# TYPE %s gauge\n", name, help, name)
		for _, f := range followers {
			fmt.Fprintf(to, "%s{peer=%s} %d\n", name, text.Label(f.Addr), value(f))
		}
	}
	gauge("jobd_peer_up", "Whether the member answers the leader.", func(f node.Follower) int { return bit(f.Reachable) })
	gauge("jobd_peer_stalled", "Whether replication to the member makes no progress.", func(f node.Follower) int { return bit(f.Stalled) })
	gauge("jobd_peer_voter", "Whether the member is a voter.", func(f node.Follower) int { return bit(f.Voter) })
	gauge("jobd_peer_lag_entries", "Log entries that the member has not acknowledged.", func(f node.Follower) int { return int(f.Lag) })
}

func bit(set bool) int {
	if set {
		return 1
	}
	return 0
}
