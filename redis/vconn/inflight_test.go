package vconn

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// These tests disturb pipelines that are in flight. The server's lists then show that no push ran
// twice or out of order, and that none that ran was reported as unsent or refused.

func TestCutAmidAPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		pushes := int64(tally.Count(20, 60)) // each has at least 50 bytes, and its reply 4
		random := rand.New(rand.NewPCG(1, 0))
		for _, p := range newPushers(t, redis.Options{Addr: s.Addr()}) {
			for _, cut := range []struct {
				direction relay.Direction
				within    int64 // bytes
			}{{relay.Requests, 100}, {relay.Requests, 50 * pushes}, {relay.Replies, 10}, {relay.Replies, 4 * pushes}} {
				l := p.sharedLink(s)
				l.Lanes(cut.direction)[0].CutAfter(1+random.Int64N(cut.within), memnet.Cut{})
				p.push(int(pushes))
				p.collect()
				p.requireRecovery(s)
			}
			require.Contains(t, p.outcomes, pushInDoubt, p.list)
		}
	})
}

// holdReplies gives each pusher a pipeline in flight, of which master and its replica have run more
// than was answered.
func holdReplies(t *testing.T, pushers []*pusher, master *testserver.Redis) (held []*relay.Link) {
	for _, p := range pushers {
		held = append(held, p.pushAndHold(master, relay.Replies))
	}
	require.NoError(t, master.Replicated(1))
	return held
}

// loseReplies cuts the held links, and checks the pushers' outcomes against the new master.
func loseReplies(pushers []*pusher, held []*relay.Link, master *testserver.Redis) {
	for _, l := range held {
		l.Cut()
	}
	for _, p := range pushers {
		first := len(p.outcomes)
		p.collect()
		require.Contains(p.t, p.outcomes[first:], pushInDoubt, "%s lost no push's reply", p.list)
		p.requireRecovery(master)
	}
}

// keepPushing sends pipelines, which must succeed, until stop is called.
func (p *pusher) keepPushing() (stop func()) {
	var over atomic.Bool
	var running sync.WaitGroup
	running.Go(func() {
		for !over.Load() {
			p.push(heldPushes)
			p.requireSuccess()
		}
	})
	return func() {
		over.Store(true)
		running.Wait()
	}
}

func TestClusterFailoverAmidAPipeline(t *testing.T) {
	// Not parallel: its many stalled clients keep polling the topology, which is slow under the race detector.
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	first := nodes.Master(pushSlot)
	pushers := newPushers(t, redis.Options{Addrs: nodes.Addrs()})
	for _, p := range pushers {
		if p.serialInCluster() {
			p.held = heldSerialPushes
		}
	}

	// A planned failover can leave a stalled pipeline in doubt, but fails none that is flowing.
	var held []*relay.Link
	for _, p := range pushers {
		held = append(held, p.pushAndHold(first, relay.Requests))
	}
	forms := slices.Concat(slices.Repeat(pushShapes["plain"], 10), slices.Repeat(pushShapes["scripts"], 10), pushShapes["mixed"])
	flowing := newPusher(t, &Dialer{Options: redis.Options{Addrs: nodes.Addrs()}}, "flowing", forms)
	stop := flowing.keepPushing()
	defer stop()

	second, _ := nodes.Failover(pushSlot)
	for _, l := range held {
		l.Thaw(relay.Requests)
	}
	stop()
	for _, p := range append(pushers, flowing) {
		p.collect()
		p.requireRecovery(second)
	}

	// The new master is killed.
	eventually(t, "the old master replicates", func() bool {
		return strings.Contains(first.Text("INFO", "replication"), "master_link_status:up")
	})
	held = holdReplies(t, pushers, second)
	second.Kill9()
	first.Text("CLUSTER", "FAILOVER", "TAKEOVER")
	loseReplies(pushers, held, first)
}

func TestSentinelFailoverAmidAPipeline(t *testing.T) {
	t.Parallel()
	s := testserver.Monitor(t, testserver.StartNodes(t, 1))
	for _, sentinel := range s.Sentinels { // a slow machine must not cause another failover
		sentinel.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", "60000")
	}
	pushers := newPushers(t, throughSentinels(s.Addrs()))
	held := holdReplies(t, pushers, s.Nodes[0])

	primary, _ := s.Failover()
	_, port, _ := net.SplitHostPort(primary.Addr())
	for _, sentinel := range s.Sentinels {
		eventually(t, "the Sentinel names the new primary", func() bool {
			addr, _ := sentinel.Do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", testserver.PrimaryName)
			return strings.Contains(fmt.Sprint(addr), port)
		})
	}
	loseReplies(pushers, held, primary)
}

// refusablePushers is newPushers for tests that set min-replicas-to-write, which scripts ignore
// before Redis 7.0.
func refusablePushers(t *testing.T, s *testserver.Redis) []*pusher {
	all := newPushers(t, redis.Options{Addr: s.Addr()})
	if testserver.RedisVersion().AtLeast(7, 0) {
		return all
	}
	return slices.DeleteFunc(all, func(p *pusher) bool { return strings.Contains(p.list, "scripts") })
}

func TestRefusalBeginsAmidAPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		for _, p := range refusablePushers(t, s) {
			p.pushIntoRefusal(s)
			s.Text("CONFIG", "SET", "min-replicas-to-write", "0")

			p.collect()
			require.NotContains(t, p.outcomes, pushInDoubt, "%s: %s", p.list, p.failure)
			p.requireRecovery(s)
		}
	})
}

// A deadline withdraws the refused rest of a pipeline, but must not call the whole unsent.
func TestDeadlineAmidARefusedPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		for _, p := range refusablePushers(t, s) {
			p.pushIntoRefusal(s)
			require.NoError(t, p.conn.SetDeadline(time.Now().Add(50*time.Millisecond)))
			p.collect()

			require.NoError(t, p.dialer.Close())
			s.Text("CONFIG", "SET", "min-replicas-to-write", "0")
			p.requireTruth(s)
		}
	})
}

// The server dies while the refused rest of a pipeline waits to be resent.
func TestOutageAmidARefusedPipeline(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0) // see refusablePushers
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	o := redis.Options{Addr: s.Addr()}
	o.Engine.MaxOutage = 5 * testserver.ShortTimeout // must outlast the six resends below
	var pushers []*pusher
	for name, forms := range pushShapes { // with ErrorReplies, each further step would wait again
		pushers = append(pushers, newPusher(t, &Dialer{Options: o}, name, forms))
	}

	var held []*relay.Link
	for _, p := range pushers {
		held = append(held, p.pushAndHold(s, relay.Requests))
	}
	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
	s.Text("SAVE")
	for i, p := range pushers {
		before := p.unread()
		held[i].Thaw(relay.Requests)
		eventually(t, "the replies to "+p.list, func() bool { return p.unread() > before })
	}

	// By then the backoff is long, so the server most likely dies between two sends.
	i := slices.IndexFunc(pushers, func(p *pusher) bool { return strings.Contains(p.list, "transactions") })
	requests := held[i].Lanes(relay.Requests)[0]
	before := requests.Writes()
	eventually(t, "six resends", func() bool { return requests.Writes() >= before+6 })

	s.Kill9()
	for _, p := range pushers {
		p.collect()
	}
	s.Restart()
	for _, p := range pushers {
		p.requireTruth(s)
	}
}

// pushIntoRefusal sends a pipeline, amid which s begins to refuse writes.
func (p *pusher) pushIntoRefusal(s *testserver.Redis) {
	held := p.pushAndHold(s, relay.Requests)
	eventually(p.t, "the first push", func() bool { return s.Int("LLEN", p.list) > 0 })
	s.Text("CONFIG", "RESETSTAT")
	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")

	held.Thaw(relay.Requests)
	awaitErrorReply(p.t, s, "")
}

// The refused pushes must not be resent behind those that ran.
func TestRefusalEndsAmidAPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		for _, p := range refusablePushers(t, s) {
			requests := p.sharedLink(s).Lanes(relay.Requests)[0]
			requests.StallAt(requests.Accepted() + 500)
			s.Text("CONFIG", "RESETSTAT")
			s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
			p.push(tally.Count(20, 60))
			awaitErrorReply(t, s, "")

			s.Text("CONFIG", "SET", "min-replicas-to-write", "0")
			requests.Thaw()
			p.collect()
			p.requireRecovery(s)
		}
	})
}

func TestWaitBehindAPipeline(t *testing.T) {
	t.Parallel()
	primary, replica := testserver.StartReplicated(t)
	pushers := newPushers(t, redis.Options{Addr: primary.Addr()})
	for _, p := range pushers {
		p.push(heldPushes, "WAIT 1 0")
		p.requireSuccess()
		require.Equal(t, ":1", p.reply(), p.list)
		p.requireTruth(replica)
	}

	// The replica has confirmed all earlier writes, so only the new pipeline can make WAIT fail.
	replica.Stop()
	for _, p := range pushers {
		p.push(heldPushes, "GET absent", "WAIT 1 1")
	}
	for _, p := range pushers {
		p.requireSuccess()
		require.Equal(t, "$-1", p.reply(), p.list)
		require.Equal(t, ":0", p.reply(), p.list)
	}

	// A restart loses those writes, which WAIT must not confirm.
	replica.Cont()
	primary.Restart()
	for _, p := range pushers {
		p.send("WAIT 0 0")
		reply, err := p.read()
		if p.dialer.ErrorReplies {
			require.Contains(t, reply, "-UNCERTAIN", "%s: %v", p.list, err)
			continue
		}
		require.Error(t, err, "%s: %s", p.list, reply)
		require.False(t, libraryWouldResend(err), "%s: %v", p.list, err)
	}
}

func TestRenewalAmidAPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		for name, forms := range pushShapes {
			users := []string{"old-" + name, "new-" + name}
			for _, user := range users {
				s.Text("ACL", "SETUSER", user, "on", ">"+user, "~*", "&*", "+@all")
			}
			var current, fetched atomic.Int32
			login := func(context.Context) (redis.Login, error) {
				i := current.Load()
				fetched.Store(i)
				return redis.Login{Username: users[i], Password: users[i], RenewAt: time.Now().Add(100 * time.Millisecond)}, nil
			}
			p := newPusher(t, &Dialer{Options: redis.Options{Addr: s.Addr(), Login: login}}, name, forms)

			held := p.pushAndHold(s, relay.Requests)
			current.Store(1)
			eventually(t, "the new login is fetched", func() bool { return fetched.Load() == 1 })
			held.Thaw(relay.Requests)
			p.requireSuccess()

			began := time.Now()
			for p.ask("ACL WHOAMI") != bulk(users[1]) {
				require.Less(t, time.Since(began), time.Minute, "the new login is not applied")
				p.push(30)
				p.requireSuccess()
			}
			s.Text("ACL", "DELUSER", users[0])
			p.requireRecovery(s)
		}
	})
}

// As on a direct connection, all that the client wrote runs, except its unfinished transaction.
func TestClientLeavesAmidAPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		for name, forms := range pushShapes {
			for _, leave := range departures {
				p := newPusher(t, &Dialer{Options: redis.Options{Addr: s.Addr()}}, name, forms)
				held := p.pushAndHold(s, relay.Requests, "MULTI", "DEL "+p.list)
				require.NoError(t, leave(p.conn.(*Conn)))
				bystander := dial(t, p.dialer, "")
				bystander.send("INCRBY " + p.list + ":other 777")

				held.Thaw(relay.Requests)
				require.Equal(t, ":777", bystander.reply())
				eventually(t, "the client is gone", func() bool { return len(p.dialer.conns()) == 1 })
				bystander.do([]string{"LLEN " + p.list}, fmt.Sprint(":", p.held))
				p.requireTruth(s)
			}
		}
	})
}

func TestCutAfterTheClientLeftItsPipeline(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		for _, p := range newPushers(t, redis.Options{Addr: s.Addr()}) {
			held := p.pushAndHold(s, relay.Replies)
			require.NoError(t, p.conn.(*Conn).CloseWrite())
			held.Cut()

			p.collect()
			p.connect(t)
			p.requireRecovery(s)
		}
	})
}
