package vconn

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// A refused script cannot be resent, so it must stay behind the write that meets the refusal.
func TestScriptsBehindAWriteWaitOutARefusal(t *testing.T) {
	t.Parallel()
	// A replica of this server cannot log in, and keeps its data.
	host, port, _ := net.SplitHostPort(testserver.StartRedis(t, testserver.RedisOptions{Password: "pw"}).Addr())
	needReplicas := func(n string) []string { return []string{"CONFIG", "SET", "min-replicas-to-write", n} }

	for _, row := range []struct {
		code       string
		cluster    bool
		begin, end []string
	}{
		{"NOREPLICAS", false, needReplicas("1"), needReplicas("0")},
		{"NOREPLICAS", true, needReplicas("1"), needReplicas("0")},
		{"READONLY", false, []string{"REPLICAOF", host, port}, []string{"REPLICAOF", "NO", "ONE"}},
	} {
		s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: row.cluster})
		for _, first := range []pushForm{pushPlain, pushInTx} {
			d := &Dialer{Options: redis.Options{Addr: s.Addr()}, ErrorReplies: true}
			p := newPusher(t, d, row.code, []pushForm{first, pushByScript, pushInTx})
			p.push(30) // an earlier pipeline's success says nothing about the next
			p.requireSuccess()

			s.Text("CONFIG", "RESETSTAT")
			s.Text(row.begin...)
			p.push(90)
			awaitErrorReply(t, s, row.code)
			s.Text(row.end...)

			p.requireSuccess()
			p.requireTruth(s)
		}
	}
}

// A full server refuses a transaction of scripts, but runs each script that only frees memory.
func TestPipelinedScriptsDrainAFullServer(t *testing.T) {
	t.Parallel()
	onServerAndCluster(t, func(t *testing.T, s *testserver.Redis) {
		p := newPusher(t, &Dialer{Options: redis.Options{Addr: s.Addr()}}, "full", pushShapes["plain"])
		p.push(50)
		p.requireSuccess()
		const pop = "return(redis.call('LPOP',KEYS[1]))"
		p.do([]string{"SCRIPT LOAD " + pop}, bulk(digest(pop)))
		s.Text("CONFIG", "SET", "maxmemory", "1")

		p.send(slices.Repeat([]string{"EVALSHA " + digest(pop) + " 1 " + p.list}, 50)...)
		for i := range 50 {
			require.Equal(t, bulk(fmt.Sprint(i)), p.reply())
		}
	})
}

func TestPipelineOrderInAMigratingSlot(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "60000")
	from, to := nodes.Nodes[0], nodes.Nodes[1]
	open := func(name string, forms ...pushForm) *pusher {
		p := newPusher(t, &Dialer{Options: redis.Options{Addrs: nodes.Addrs()}, ErrorReplies: true}, name, forms)
		p.push(30)
		p.requireSuccess()
		return p
	}
	const twoKeys = "EVAL redis.call('INCR',KEYS[2]);return(redis.call('RPUSH',KEYS[1],ARGV[1])) 2 LIST "
	jobs := open("jobs", pushForm{"SET LIST:ID job", "RPUSH LIST ID"})
	newKeys := open("new-keys", pushForm{twoKeys + "LIST:ID ID"}, pushPlain)
	sameKeys := []*pusher{open("plain", pushPlain), open("two-keys", pushForm{twoKeys + "LIST:count ID"})}
	beginMigration(pushSlot, from, to)

	// A job's key is redirected, and its id must not be queued until the job is stored.
	held := jobs.sharedLink(to)
	held.Freeze(relay.Requests)
	jobs.push(20)
	eventually(t, "the redirected job", func() bool { return held.Lanes(relay.Requests)[0].Buffered() > 0 })
	require.Equal(t, 30, from.Int("LLEN", jobs.list))
	held.Thaw(relay.Requests)
	jobs.requireSuccess()

	// A shard channel stays with the old master.
	if from.Has("SSUBSCRIBE") {
		require.Contains(t, dialDirect(t, from).ask("SSUBSCRIBE {b}news"), "ssubscribe")
		jobs.do(slices.Repeat([]string{"SPUBLISH {b}news x"}, 3), ":1", ":1", ":1")
	}

	// A list moves amid its pipeline.
	host, port, _ := net.SplitHostPort(to.Addr())
	for _, p := range sameKeys {
		held := p.pushAndHold(from, relay.Requests)
		from.Text("MIGRATE", host, port, p.list, "0", "60000")
		held.Thaw(relay.Requests)
	}

	// A script with a key on each master waits for the migration, and no push overtakes it.
	replies := newKeys.sharedLink(from).Lanes(relay.Replies)[0]
	before := replies.Accepted()
	newKeys.push(20)
	eventually(t, "the script's refusal", func() bool { return replies.Accepted() > before })

	nodes.MoveSlots(pushSlot, pushSlot, from, to)
	for _, p := range append(sameKeys, newKeys) {
		p.requireSuccess()
		p.requireRecovery(to)
	}
	jobs.requireRecovery(to)
}

// A step takes only so many small requests for one key of a cluster, which bounds their memory.
func TestStepLimitsSmallRequestsForOneKey(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]int{1: maxFollowers, smallRequest: maxGroup} {
		r := parse(request("RPUSH {b}q " + strings.Repeat("x", size)))

		var step slotUsers
		admitted := 0
		for admitted < maxGroup && step.admit(pushSlot, &r) {
			admitted++
		}
		require.Equal(t, want, admitted, "values of %d bytes", size)
	}
}
