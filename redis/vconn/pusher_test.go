package vconn

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// A pushForm is the commands that append the number ID to the list LIST. The last one's reply ends
// with the list's length.
type pushForm []string

var (
	pushPlain      = pushForm{"RPUSH LIST ID"}
	pushByScript   = pushForm{"EVAL return(redis.call('RPUSH',KEYS[1],ARGV[1])) 1 LIST ID"}
	pushInTx       = pushForm{"MULTI", "RPUSH LIST ID", "EXEC"}
	pushBehindRead = pushForm{"GET LIST:last", "RPUSH LIST ID"}
	pushBehindSet  = pushForm{"SET LIST:last ID", "RPUSH LIST ID"}
)

// pushShapes has the forms that take turns in each kind of pipeline.
var pushShapes = map[string][]pushForm{
	"plain":        {pushPlain},
	"scripts":      {pushByScript},
	"transactions": {pushInTx},
	"mixed":        {pushPlain, pushByScript, pushInTx},
	"reads":        {pushBehindRead, pushInTx},
	"idempotent":   {pushBehindSet, pushByScript},
}

// pushSlot is the slot of every pusher's list.
const pushSlot = 3300

// pushOutcome is what a client was told about a push: the length of the list, or one of these.
type pushOutcome int

const (
	pushInDoubt pushOutcome = 0
	pushFailed  pushOutcome = -1
)

// pusher pipelines consecutive numbers to a list of its own, and records what it is told. It has its
// own dialer, which reaches the servers through relays.
type pusher struct {
	*client
	dialer *Dialer
	relays *relay.Group
	list   string
	forms  []pushForm
	held   int // the length of the pipeline of pushAndHold

	sent     int
	outcomes []pushOutcome // by number
	failure  string        // the latest error
}

var pusherCount atomic.Int64

func newPusher(t *testing.T, d *Dialer, name string, forms []pushForm) *pusher {
	p := &pusher{dialer: d, relays: relay.StartGroup(t, relay.Options{}), forms: forms, held: heldPushes}
	p.list = fmt.Sprintf("{b}%s:replies=%v:%d", name, d.ErrorReplies, pusherCount.Add(1))
	d.FindCluster = true
	d.Options.DialFunc = p.relays.DialContext
	t.Cleanup(func() { _ = d.Close() })

	p.connect(t)
	p.do([]string{"LLEN " + p.list}, ":0")
	return p
}

// newPushers returns a pusher for each shape, with and without Dialer.ErrorReplies.
func newPushers(t *testing.T, o redis.Options) (all []*pusher) {
	for _, name := range slices.Sorted(maps.Keys(pushShapes)) {
		for _, replies := range []bool{false, true} {
			all = append(all, newPusher(t, &Dialer{Options: o, ErrorReplies: replies}, name, pushShapes[name]))
		}
	}
	return all
}

// connect sets no deadline, because a pipeline goes on after its client has timed out. It would then
// mix with the pipelines of the next connection.
func (p *pusher) connect(t *testing.T) { p.client = dial(t, p.dialer, "") }

func (p *pusher) form(id int) pushForm { return p.forms[id%len(p.forms)] }

// push sends the next n pushes and then the commands behind, in one write.
func (p *pusher) push(n int, behind ...string) {
	var commands []string
	for range n {
		for _, command := range p.form(p.sent) {
			command = strings.ReplaceAll(command, "ID", strconv.Itoa(p.sent))
			commands = append(commands, strings.ReplaceAll(command, "LIST", p.list))
		}
		p.sent++
	}
	p.send(append(commands, behind...)...)
}

// heldPushes is the usual length of a pipeline that is disturbed.
const heldPushes = 300

// heldSerialPushes is that length for a pipeline whose pushes take a round trip each.
const heldSerialPushes = 16

// serialInCluster reports whether each push takes a round trip if the server is a cluster.
func (p *pusher) serialInCluster() bool { return len(slices.Concat(p.forms...)) > 1 }

// pushAndHold sends a pipeline, and returns its link to s once direction d has stalled amid it.
func (p *pusher) pushAndHold(s *testserver.Redis, d relay.Direction, behind ...string) *relay.Link {
	if !tally.Full() && p.serialInCluster() && strings.Contains(s.Text("INFO", "cluster"), "cluster_enabled:1") {
		p.held = heldSerialPushes
	}

	passed := int64(3 * p.held) // a reply has at least four bytes
	if d == relay.Requests {
		passed *= 10
	}
	held := p.sharedLink(s)
	lane := held.Lanes(d)[0]
	end := lane.Accepted() + passed
	lane.StallAt(end)

	p.push(p.held, behind...)
	eventually(p.t, "the stall of "+p.list, func() bool { return lane.Taken() == end && lane.Buffered() > 0 })
	return held
}

// sharedLink returns the link that carries the commands for s. A long request reveals it.
func (p *pusher) sharedLink(s *testserver.Redis) *relay.Link {
	const long = 8 << 10
	before := map[*relay.Link]int64{}
	for _, l := range p.relays.Links(s.Addr()) {
		before[l] = l.Lanes(relay.Requests)[0].Accepted()
	}
	p.do([]string{"EXISTS " + p.list + strings.Repeat("x", long)}, ":0")

	links := slices.DeleteFunc(p.relays.Links(s.Addr()), func(l *relay.Link) bool {
		return l.Lanes(relay.Requests)[0].Accepted() < before[l]+long
	})
	require.Len(p.t, links, 1)
	return links[0]
}

// collect reads the outcomes of the last pipeline. If the connection fails, it opens another.
func (p *pusher) collect() {
	first := len(p.outcomes)
	for id := first; id < p.sent; id++ {
		outcome, err := p.readOutcome(p.form(id))
		if err != nil {
			p.failPipeline(first, err)
			return
		}
		p.outcomes = append(p.outcomes, outcome)
	}
}

func (p *pusher) readOutcome(form pushForm) (_ pushOutcome, err error) {
	var reply string
	for range form {
		if reply, err = p.read(); err != nil {
			return pushInDoubt, err
		}
	}

	reply = strings.TrimPrefix(reply, "*1 ")
	if length, ok := strings.CutPrefix(reply, ":"); ok {
		n, err := strconv.Atoi(length)
		if err != nil {
			p.t.Fatal(err)
		}
		return pushOutcome(n), nil
	}

	if !strings.HasPrefix(reply, "-") {
		p.t.Fatalf("%s: the reply %q is neither a length nor an error", p.list, reply)
	}
	p.failure = reply
	if strings.HasPrefix(reply, "-UNCERTAIN") {
		return pushInDoubt, nil
	}
	return pushFailed, nil
}

// failPipeline records the error of the pipeline that began at first. If a library would then send
// the pipeline again, the error claims that none of it ran.
func (p *pusher) failPipeline(first int, err error) {
	p.failure = err.Error()
	outcome := pushInDoubt
	if errors.Is(err, fdengine.ErrNotSent) || libraryWouldResend(err) {
		outcome = pushFailed
		p.outcomes = p.outcomes[:first]
	}
	for len(p.outcomes) < p.sent {
		p.outcomes = append(p.outcomes, outcome)
	}

	require.NoError(p.t, p.conn.Close())
	p.connect(p.t)
}

// requireSuccess collects the last pipeline, which must have no failure.
func (p *pusher) requireSuccess() {
	p.t.Helper()
	first := len(p.outcomes)
	p.collect()
	require.Positive(p.t, slices.Min(p.outcomes[first:]), "%s: %s", p.list, p.failure)
}

// requireRecovery checks that a further pipeline succeeds, behind anything that is resent, and
// then calls requireTruth.
func (p *pusher) requireRecovery(s *testserver.Redis) {
	p.t.Helper()
	p.ask("LLEN", p.list) // waits for the reconnect
	p.push(6)
	p.requireSuccess()
	p.requireTruth(s)
}

// requireTruth checks the list on s: no push ran twice or out of order, and every outcome is true.
func (p *pusher) requireTruth(s *testserver.Redis) {
	p.t.Helper()
	stored, err := s.Do("LRANGE", p.list, "0", "-1")
	require.NoError(p.t, err)

	truth := slices.Repeat([]pushOutcome{pushFailed}, p.sent)
	last := -1
	for i, element := range stored.([]any) {
		id, err := strconv.Atoi(element.(string))
		if err != nil || id <= last {
			p.t.Fatalf("%s: %q follows %d, so a push ran twice or out of order", p.list, element, last)
		}
		truth[id] = pushOutcome(i + 1)
		last = id
	}

	for id, told := range p.outcomes {
		if told != pushInDoubt && told != truth[id] {
			p.t.Fatalf("%s: push %d has the outcome %d, but was reported as %d: %s", p.list, id, truth[id], told, p.failure)
		}
	}
}

// onServerAndCluster runs test on a server, and on a cluster of one master.
func onServerAndCluster(t *testing.T, test func(*testing.T, *testserver.Redis)) {
	for name, cluster := range map[string]bool{"server": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, testserver.StartRedis(t, testserver.RedisOptions{Cluster: cluster}))
		})
	}
}

// awaitErrorReply waits until s has sent an error with the given code since CONFIG RESETSTAT.
func awaitErrorReply(t *testing.T, s *testserver.Redis, code string) {
	t.Helper()
	eventually(t, code, func() bool { return strings.Contains(s.Text("INFO", "errorstats"), "errorstat_"+code) })
}
