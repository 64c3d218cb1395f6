package server

import (
	"fmt"
	"io"

	"github.com/fdengine/fullduplex/jobs/internal/node"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// reserve reports whether a submit is within the cluster's limits and may enter the log. If not, it
// queues a refusal, which writes nothing to disk.
func (c *conn) reserve(q wire.Submit) bool {
	if c.batch.TryAdmit(c.boundTerm(false), q) {
		return true
	}
	c.flush()
	err := c.batch.Admit(c.boundTerm(false), q)
	if err == nil {
		return true
	}
	c.refuseIfRedirected(err)
	reading := c.s.node.Read(c.boundTerm(false))
	c.refuseIfRedirected(reading.Refused())
	c.replies <- rejected{reading, err}
	return false
}

// rejected is the reply to a submit that exceeded a limit. The refusal is sent only after this node
// has confirmed that it is still the leader. A newer leader may already have accepted the same job,
// and the client must not be told that an accepted job was refused.
type rejected struct {
	node.Reading
	reason error
}

func (r rejected) append(dst []byte) []byte {
	if err := r.Do(func(*queue.State) {}); err != nil {
		return wire.AppendError(dst, err)
	}
	return wire.AppendError(dst, r.reason)
}

func limitMetrics(to io.Writer, limits []node.LimitStatus) {
	family := func(name, kind, help string, value func(node.LimitStatus) int64) {
		fmt.Fprintf(to, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind)
		for _, l := range limits {
			if v := value(l); v >= 0 {
				fmt.Fprintf(to, "%s{limit=%q} %d\n", name, l.Name, v)
			}
		}
	}
	family("jobd_limit", "gauge", "This node's limit, in jobs or bytes; absent if there is none.",
		func(l node.LimitStatus) int64 { return l.Limit })
	family("jobd_limit_current", "gauge", "The quantity that is compared with the limit.",
		func(l node.LimitStatus) int64 { return l.Current })
	family("jobd_submits_refused_total", "counter", "New jobs that this node refused at a member's limit.",
		func(l node.LimitStatus) int64 { return l.Refused })
}
