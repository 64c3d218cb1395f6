package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

const (
	causeRestart = "since it has restarted and has no binlog"
	causeGone    = "since it has stopped answering and has no binlog"

	maxStatsBytes = 64 << 10
)

// volatileProcess returns the server's random id if it has no binlog, so that its jobs end with that process.
// Otherwise it returns "".
func volatileProcess(stats beanstalkd.Stats) (id string) {
	if binlog, _ := stats.Text("binlog-current-index"); binlog == "0" {
		id, _ = stats.Text("id")
	}
	return id
}

// restartCheck remembers which process of a beanstalkd without a binlog has acknowledged each line. It is
// safe for concurrent use.
type restartCheck struct {
	target   string
	evidence *state.Evidence        // nil without a journal
	process  atomic.Pointer[string] // of the latest connection for jobs

	mu struct {
		sync.Mutex
		lines map[string]*state.Set // by process; only without a journal
		jobs  int64                 // how many lines this run has added to the journal
	}
}

// dial opens a connection for jobs, and asks which process it has reached. A load balancer may lead any
// other connection to another server.
func (c *restartCheck) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}

	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	stats, err := askStats(conn)
	if !stop() {
		return nil, ctx.Err()
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	c.process.Store(new(volatileProcess(stats)))
	return conn, nil
}

// askStats runs the command stats on a connection that no client uses yet.
func askStats(conn net.Conn) (beanstalkd.Stats, error) {
	if _, err := io.WriteString(conn, "stats\r\n"); err != nil {
		return nil, err
	}
	var size int
	if _, err := fmt.Fscanf(conn, "OK %d\n", &size); err != nil {
		return nil, fmt.Errorf("reading the reply to stats: %w", err)
	}
	if size < 0 || size > maxStatsBytes {
		return nil, fmt.Errorf("the reply to stats has %d bytes", size)
	}
	body := make([]byte, size+len("\r\n"))
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}

	cmd := beanstalkd.ServerStats()
	if err := cmd.DecodeReply(fdengine.Reply{Frame: fmt.Appendf(nil, "OK %d\r\n%s", size, body), Sends: 1}); err != nil {
		return nil, err
	}
	return cmd.Stats()
}

func (c *restartCheck) current() string {
	if process := c.process.Load(); process != nil {
		return *process
	}
	return ""
}

// keyOf returns the key of a process's counter. Two targets can be tubes of one process.
func (c *restartCheck) keyOf(process string) string { return process + " " + c.target }

// record notes that process has acknowledged line.
func (c *restartCheck) record(process string, line int64) {
	if process == "" {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.evidence != nil {
		c.mu.jobs++
		c.evidence.Add(state.Counter{Target: c.target, Key: c.keyOf(process)}, c.mu.jobs, line)
		return
	}
	if c.mu.lines == nil {
		c.mu.lines = map[string]*state.Set{}
	}
	if c.mu.lines[process] == nil {
		c.mu.lines[process] = new(state.Set)
	}
	c.mu.lines[process].Add(line, line)
}

// open returns the counters of the processes that hold jobs of an unfinished load.
func (c *restartCheck) open() []state.Counter {
	if c.evidence == nil {
		return nil
	}
	return slices.DeleteFunc(c.evidence.Counters(c.target), func(c state.Counter) bool { return c.Status == state.Checked })
}

// atRisk reports whether a restart would lose jobs of this load.
func (c *restartCheck) atRisk() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.lines) > 0 || len(c.open()) > 0
}

// lost returns a *submit.LossError with the lines that any process but the running one has acknowledged, or nil.
func (c *restartCheck) lost(running, cause string) error {
	loss := &submit.LossError{Target: c.target, Cause: cause}
	if c.evidence == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		for process, lines := range c.mu.lines {
			if process != running {
				loss.Lines = loss.Lines.Union(*lines)
			}
		}
		if loss.Lines.Count() == 0 {
			return nil
		}
		return loss
	}

	for _, counter := range c.open() {
		if counter.Key == c.keyOf(running) {
			continue
		}
		lines, err := c.evidence.LinesAfter(counter.Key, 0)
		if err != nil {
			return err
		}
		loss.Lines = loss.Lines.Union(lines)
	}
	return revoke(c.evidence, loss)
}

// checkRestart is the last check of a run.
func (t *tube) checkRestart(ctx context.Context) error {
	c := &t.restarts
	if !c.atRisk() {
		return nil
	}

	stats, err := t.client.Stats(ctx)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case err != nil && t.failover: // a later run would not need this server, so name the lines now
		return c.lost("", causeGone)
	case err != nil:
		return fmt.Errorf("%s has no binlog, and %s", t.name, uncheckedWarning(err))
	}

	err = c.lost(volatileProcess(stats), causeRestart)
	if err != nil || c.evidence == nil || c.evidence.Unfinished.Load() {
		return err
	}
	return c.evidence.Mark(c.open(), state.Checked)
}
