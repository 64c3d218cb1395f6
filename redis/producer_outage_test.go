package redis

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var errNoRoute = errors.New("no route")

// outageLink dials for a client. It can lose a batch, and start an outage at that moment.
type outageLink struct {
	proxy    bool        // in an outage, answer as fdproxy does instead of failing dials
	brief    bool        // with proxy: the outage ends after one reply
	loseNext atomic.Bool // close the connection at the next batch, and start the outage
	down     atomic.Bool // the outage is on
}

func (l *outageLink) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if l.down.Load() && !l.proxy {
		return nil, errNoRoute
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return outageConn{conn, l}, nil
}

type outageConn struct {
	net.Conn
	link *outageLink
}

// ExactWrite keeps the engine from splitting its writes.
func (outageConn) ExactWrite() bool { return true }

func (c outageConn) Write(b []byte) (int, error) {
	switch {
	case producerRequestKind(b) == "":
	case c.link.loseNext.Swap(false):
		c.link.down.Store(true)
		return len(b), c.Close()
	case c.link.down.Load() && c.link.proxy:
		if c.link.brief {
			c.link.down.Store(false)
		}
		refusal := scripted.AppendRequest(nil, "EVAL", "return redis.error_reply('UNAVAILABLE no server')", "0")
		requests := 1 + bytes.Count(b, []byte("$4\r\nWAIT\r\n")) // a WAIT can share the batch's write
		_, err := c.Conn.Write(bytes.Repeat(refusal, requests))
		return len(b), err
	}
	return c.Conn.Write(b)
}

// holdInDoubt returns a FailFast producer whose only lane is held by a batch in doubt, in an outage
// that lasts until link.down is cleared. The channel gets that batch's result.
func holdInDoubt(t *testing.T, c *Client, link *outageLink, form producerForm, o ProducerOptions) (testProducer, <-chan error) {
	o.FailFast = true
	o.Lanes = 1
	o.Timeout = MaxProducerTimeout
	p := form.open(t, c, o)
	require.NoError(t, p.add("before"))

	link.loseNext.Store(true)
	inDoubt := make(chan error, 1)
	require.NoError(t, p.async("in doubt", func(err error) { inDoubt <- err }))
	pollUntil(t, func() bool { return p.sender.outage() != nil && p.sender.resending.Load() > 0 })
	return p, inDoubt
}

// With FailFast, a new job does not wait behind a batch in doubt. That batch is still stored once,
// and the producer needs no new job to recover.
func TestProducerFailsFastBehindABatchInDoubt(t *testing.T) {
	topologyTest(t)
	primary, _ := replicatedPair(t)

	for _, c := range []struct {
		name    string
		form    producerForm
		options ProducerOptions
		proxy   bool
	}{
		{name: "transaction", form: fastForm},
		{name: "stream", form: streamForm},
		{name: "script", form: evalForm},
		{name: "replicas", form: scriptForm, options: ProducerOptions{Replicas: 1}},
		{name: "full queue", form: scriptForm, options: ProducerOptions{QueueBytes: 1}},
		{name: "proxy", form: scriptForm, proxy: true},
		{name: "proxy and replicas", form: scriptForm, options: ProducerOptions{Replicas: 1}, proxy: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			primary.Text("FLUSHALL")
			link := &outageLink{proxy: c.proxy}
			client := connect(t, Options{Addr: primary.Addr(), DialFunc: link.dial})
			p, inDoubt := holdInDoubt(t, client, link, c.form, c.options)

			for _, err := range []error{p.add("late"), p.async("late", func(error) { t.Error("a refused job has no callback") })} {
				requireFate(t, fdengine.NotSent, err)
				require.ErrorIs(t, err, fdengine.ErrUnavailable)
				if c.proxy {
					require.Equal(t, "UNAVAILABLE", codeOf(err))
				} else {
					require.ErrorIs(t, err, errNoRoute)
				}
			}
			require.EqualValues(t, 2, p.Stats().Failed)

			link.down.Store(false)
			require.NoError(t, <-inDoubt)
			require.NoError(t, p.add("after"))
			require.Equal(t, []string{"before", "in doubt", "after"}, c.form.stored(t, primary))
		})
	}
}

// Once the server answers again, new jobs wait, even if the batch in doubt must wait too.
func TestFailFastEndsWhenTheServerAnswers(t *testing.T) {
	topologyTest(t)
	primary, replica := replicatedPair(t)
	type obstacle struct {
		begin, end func()
		met        func() bool // the batch in doubt has got that far
		since7     bool        // scripts ignore the obstacle before Redis 7.0
	}
	refusal := obstacle{
		begin:  func() { primary.Text("CONFIG", "SET", "min-replicas-to-write", "9") },
		end:    func() { primary.Text("CONFIG", "SET", "min-replicas-to-write", "0") },
		met:    func() bool { return strings.Contains(primary.Text("INFO", "errorstats"), "NOREPLICAS") },
		since7: true,
	}
	slowReplica := obstacle{
		begin: replica.Stop,
		end:   replica.Cont,
		met:   func() bool { return primary.Int("LLEN", "jobs") == 2 },
	}

	for _, c := range []struct {
		name    string
		form    producerForm
		options ProducerOptions
		proxy   bool
		obstacle
	}{
		{name: "transaction", form: fastForm, obstacle: refusal},
		{name: "stream", form: streamForm, obstacle: refusal},
		{name: "replicas", form: scriptForm, options: ProducerOptions{Replicas: 1}, obstacle: refusal},
		{name: "proxy", form: scriptForm, proxy: true, obstacle: refusal},
		{name: "slow replica", form: scriptForm, options: ProducerOptions{Replicas: 1}, obstacle: slowReplica},
		{name: "proxy and slow replica", form: scriptForm, options: ProducerOptions{Replicas: 1}, proxy: true, obstacle: slowReplica},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.since7 {
				testserver.NeedVersion(t, 7, 0)
			}
			primary.Text("FLUSHALL")
			link := &outageLink{proxy: c.proxy}
			client := connect(t, Options{Addr: primary.Addr(), DialFunc: link.dial, Engine: fdengine.Options{ReadTimeout: time.Hour}})
			p, inDoubt := holdInDoubt(t, client, link, c.form, c.options)

			c.begin()
			defer c.end()
			primary.Text("CONFIG", "RESETSTAT")
			link.down.Store(false)
			pollUntil(t, c.met)
			primary.Text("PING") // the server has now written the batch's reply
			primary.Stop()       // no later reply may help
			defer primary.Cont()
			late := make(chan error, 1)
			pollUntil(t, func() bool { return p.async("late", func(err error) { late <- err }) == nil })

			primary.Cont()
			c.end()
			require.NoError(t, errors.Join(<-inDoubt, <-late))
			require.Equal(t, []string{"before", "in doubt", "late"}, c.form.stored(t, primary))
		})
	}
}

// A refusal shows that the server was reachable then, and says nothing about a later failure.
func TestFailFastResumesAfterARefusal(t *testing.T) {
	testserver.NeedVersion(t, 7, 0) // older servers let scripts ignore min-replicas-to-write
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	link := new(outageLink)
	p, _ := holdInDoubt(t, connect(t, Options{Addr: s.Addr(), DialFunc: link.dial}), link, scriptForm, ProducerOptions{})

	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
	link.down.Store(false)
	pollUntil(t, func() bool {
		return p.sender.failFast() == nil && strings.Contains(s.Text("INFO", "errorstats"), "NOREPLICAS")
	})

	link.loseNext.Store(true)
	pollUntil(t, func() bool { return errors.Is(p.sender.failFast(), errNoRoute) })
	require.NoError(t, p.Close())
}

// With FailFast, a batch that is not in doubt fails at fdproxy's first UNAVAILABLE, instead of waiting for MaxOutage.
func TestFailFastDoesNotWaitOutAProxysOutage(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, form := range []producerForm{scriptForm, streamForm} {
		link := &outageLink{proxy: true, brief: true}
		client := connect(t, Options{Addr: s.Addr(), DialFunc: link.dial, Engine: fdengine.Options{MaxOutage: time.Hour}})
		p := form.open(t, client, ProducerOptions{FailFast: true, Timeout: MaxProducerTimeout})
		require.NoError(t, p.add("before"))

		link.down.Store(true)
		err := p.add("refused")
		requireFate(t, fdengine.NotSent, err)
		require.Equal(t, "UNAVAILABLE", codeOf(err))

		require.NoError(t, p.add("after"))
		require.Equal(t, []string{"before", "after"}, form.stored(t, s))
		s.Text("FLUSHALL")
	}
}

// In an outage, a producer that is shutting down still reports ErrClosed.
func TestStoppedProducerDoesNotReportTheOutage(t *testing.T) {
	t.Parallel()
	link := new(outageLink)
	client := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr(), DialFunc: link.dial})
	p, _ := holdInDoubt(t, client, link, scriptForm, ProducerOptions{})

	p.sender.queue.Stop()
	require.ErrorIs(t, p.add("late"), fdengine.ErrClosed)
}

// With StopOnFailure a new job waits, because a later one could overtake it if it failed.
func TestOrderedProducerWaitsBehindABatchInDoubt(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	link := new(outageLink)
	client := connect(t, Options{Addr: s.Addr(), DialFunc: link.dial})
	p, inDoubt := holdInDoubt(t, client, link, scriptForm, ProducerOptions{StopOnFailure: true})

	late := make(chan error, 1)
	require.NoError(t, p.async("late", func(err error) { late <- err }))
	link.down.Store(false)
	require.NoError(t, errors.Join(<-inDoubt, <-late))
	require.Equal(t, []string{"before", "in doubt", "late"}, scriptForm.stored(t, s))
}

// A lost connection is no outage, so a job that arrives during the resend succeeds.
func TestFailFastProducerSurvivesACut(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), fastForm, Options{})
	r.reopen(ProducerOptions{FailFast: true})

	results := make(chan error, 2)
	report := func(err error) { results <- err }
	r.loseNextReply(func() {
		r.onNextBatch(func(producerRequest) bool {
			if err := r.async("during the resend", report); err != nil {
				report(err)
			}
			return false
		})
	})
	require.NoError(t, r.async("cut", report))
	require.NoError(t, errors.Join(<-results, <-results))
	require.Equal(t, []string{"cut", "during the resend"}, r.stored())
}

// With no batch in doubt, only a new job makes the client redial. So FailFast must let it reach the engine.
func TestIdleFailFastProducerRecovers(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	link := new(outageLink)
	link.down.Store(true)
	p := scriptForm.open(t, connect(t, Options{Addr: s.Addr(), DialFunc: link.dial}), ProducerOptions{FailFast: true})
	require.ErrorIs(t, p.add("during"), fdengine.ErrUnavailable)
	require.NotNil(t, p.sender.outage())
	require.NoError(t, p.sender.failFast())

	link.down.Store(false)
	pollUntil(t, func() bool { return p.add("after") == nil })
	require.Equal(t, []string{"after"}, scriptForm.stored(t, s))
}

// The client's shared connection does not redial while it is idle, so it remembers an outage that is over.
func TestFailFastOpensALaneAfterAnOutage(t *testing.T) {
	topologyTest(t)
	primary, _ := replicatedPair(t)
	link := new(outageLink)
	c := connect(t, Options{Addr: primary.Addr(), DialFunc: link.dial})
	o := ProducerOptions{Replicas: 1, FailFast: true}
	p := scriptForm.open(t, c, o)
	require.NoError(t, p.add("before"))

	link.down.Store(true)
	primary.Text("CLIENT", "KILL", "TYPE", "normal")
	pollUntil(t, func() bool { return c.Do(bg, Ping().FailFast()) != nil && c.Engine().Stats().Outage > 0 })
	pollUntil(t, func() bool { return c.Engine().Stats().State == "idle" })
	link.down.Store(false)
	pollUntil(t, func() bool { return p.add("after") == nil })

	require.NoError(t, scriptForm.open(t, c, o).add("on a new lane"))
}
