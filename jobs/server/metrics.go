package server

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/node"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// metrics writes the node's metrics in the Prometheus text format. Queue metrics come from this
// node's state, which may lag behind the leader's.
//
// With very many queues or jobs it holds up writes briefly, as do STATS, snapshots and changes of
// retention. The remedy is to scrape less often, and to change the retention at a quiet time.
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
	if expiry := s.validity().NotAfter; !expiry.IsZero() {
		fmt.Fprintf(to, "# HELP %[1]s When this node's certificate expires, in Unix time.\n# TYPE %[1]s gauge\n%[1]s %[2]d\n",
			"jobd_certificate_expiry_timestamp_seconds", expiry.Unix())
	}
	stalls := s.node.Stalls()
	stallMetrics(to, stalls)
	followerMetrics(to, s.node.Followers())
	gauge("jobd_connections", "Open client connections.", conns)
	gauge("jobd_members", "Connected workers, schedulers and API servers.", members)
	if slices.ContainsFunc(stalls, func(s node.Stall) bool { return s.Active && s.Cause == "disk" }) {
		return // the other metrics need the state, which a hung disk read keeps locked
	}
	limitMetrics(to, s.node.LimitStatus())
	var version int
	var sorted func() []wire.Queue
	s.node.View(func(st *queue.State) { version, sorted = st.Version(), st.BeginQueues() })
	gauge("jobd_cluster_version", "Version of the replicated state.", version)
	queueMetrics(to, sorted(), time.Now())
}

func queueMetrics(to io.Writer, queues []wire.Queue, now time.Time) {
	const absent = -1
	family := func(name, kind, help string, value func(wire.Queue) float64) {
		fmt.Fprintf(to, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind)
		for _, q := range queues {
			if v := value(q); v != absent {
				fmt.Fprintf(to, "%s{queue=%s} %s\n", name, text.Label(q.Name), strconv.FormatFloat(v, 'f', -1, 64))
			}
		}
	}
	family("jobd_jobs_waiting", "gauge", "Jobs ready to be leased.",
		func(q wire.Queue) float64 { return float64(q.Waiting) })
	family("jobd_jobs_delayed", "gauge", "Jobs waiting for their due time or retry backoff.",
		func(q wire.Queue) float64 { return float64(q.Delayed) })
	family("jobd_jobs_retrying", "gauge", "Waiting and delayed jobs that have a failed try.",
		func(q wire.Queue) float64 { return float64(q.Retrying) })
	family("jobd_jobs_running", "gauge", "Jobs leased to a worker.",
		func(q wire.Queue) float64 { return float64(q.Running) })
	family("jobd_jobs_failed", "gauge", "Permanently failed jobs within their retention period.",
		func(q wire.Queue) float64 { return float64(q.Failed) })
	family("jobd_jobs_submitted_total", "counter", "Jobs created, excluding duplicate submits.",
		func(q wire.Queue) float64 { return float64(q.Submitted) })
	family("jobd_jobs_done_total", "counter", "Jobs completed successfully.",
		func(q wire.Queue) float64 { return float64(q.Done) })
	family("jobd_runs_failed_total", "counter", "Failed runs, including timeouts and expired leases.",
		func(q wire.Queue) float64 { return float64(q.Failures) })
	family("jobd_longest_wait_seconds", "gauge", "How long the oldest ready job has waited, whatever its priority.",
		func(q wire.Queue) float64 {
			return max(0, now.Sub(cmp.Or(q.Oldest, now)).Round(time.Millisecond).Seconds())
		})
	family("jobd_queue_max_running", "gauge", "The limit on running jobs; absent if there is none.",
		func(q wire.Queue) float64 { return cmp.Or(float64(q.Limits.Running), absent) })
	family("jobd_queue_max_rate", "gauge", "The limit on starts per second; absent if there is none.",
		func(q wire.Queue) float64 { return cmp.Or(q.Limits.Rate, absent) })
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

// followerMetrics writes the replication metrics of each follower. Only the leader has samples for
// them.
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
