package redis

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestDemotedPrimaryFinishesRefusing(t *testing.T) {
	const ms = time.Millisecond
	master := scripted.Reply("*1\r\n$6\r\nmaster\r\n")
	replica := scripted.Reply("*3\r\n$5\r\nslave\r\n$3\r\nnew\r\n:1\r\n")
	refusesLate := scripted.Action{Delay: 400 * ms, Refuse: "READONLY replica"}
	pushes := scripted.Action{Delay: 100 * ms, PushBefore: []byte(">1\r\n+news\r\n"), NoReply: true}
	bulk := func(text string) scripted.Action {
		return scripted.Reply(fmt.Sprintf("$%d\r\n%s\r\n", len(text), text))
	}
	identify := func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Verb() == "CLIENT" && req.Args[1] == "INFO" {
			return bulk("laddr=[::1]:2")
		}
		return scripted.Action{}
	}
	ownInfo := map[string]string{
		"it has kept its history":    "master_link_status:up\r\nmaster_replid2:0000000000a1",
		"it is in a FAILOVER":        "master_link_status:down\r\nmaster_failover_state:failover-in-progress\r\nmaster_replid2:000000000000",
		"it may drop its history":    "master_link_status:down\r\nmaster_failover_state:no-failover\r\nmaster_replid2:a1",
		"it has dropped its history": "master_link_status:up\r\nmaster_replid2:000000000000",
	}
	for name, test := range map[string]struct {
		role, first, second scripted.Action // of the old primary, after the failover
		firsts              int             // how often the first command is sent
		inDoubtAfter        time.Duration   // 0 if the second command must succeed
		follower            string          // a replica in the new primary's INFO
	}{
		"it reports the role replica": {replica, scripted.Action{}, refusesLate, 1, 0, ""},
		"it has begun to refuse":      {scripted.Stall(), scripted.Refuse("READONLY replica"), refusesLate, 1, 0, ""},
		"it stops refusing":           {replica, scripted.Action{}, scripted.Stall(), 1, 500 * ms, ""},
		"it is silent":                {scripted.Stall(), scripted.Action{}, refusesLate, 1, 100 * ms, ""},
		"it refuses for long":         {replica, refusesLate, refusesLate, 20, 0, ""},
		"it refuses for too long":     {replica, refusesLate, refusesLate, 30, 10 * time.Second, ""},
		"it stops refusing later":     {replica, refusesLate, scripted.Stall(), 3, 1700 * ms, ""},
		"it only pushes":              {replica, pushes, refusesLate, 20, 500 * ms, ""},

		"it has kept its history":    {replica, scripted.Action{}, refusesLate, 1, 0, ""},
		"it is in a FAILOVER":        {replica, scripted.Action{}, refusesLate, 1, 0, ""},
		"it may drop its history":    {replica, scripted.Action{}, refusesLate, 1, ms, ""},
		"it has dropped its history": {replica, scripted.Action{}, refusesLate, 1, ms, "ip=old,port=1"},

		"it follows the new primary":         {scripted.Stall(), scripted.Action{}, refusesLate, 1, 0, "ip=old,port=1"},
		"it follows under its local address": {scripted.Stall(), scripted.Action{}, refusesLate, 1, 0, "ip=::1,port=2"},
		"it follows under a mapped address":  {scripted.Stall(), scripted.Action{}, refusesLate, 1, 0, "ip=inner-old,port=1"},
		"it follows but stays silent":        {scripted.Stall(), scripted.Action{}, scripted.Stall(), 1, 600 * ms, "ip=old,port=1"},
		"another server follows":             {scripted.Stall(), scripted.Action{}, refusesLate, 1, 100 * ms, "ip=other,port=1"},
		"all have one local address":         {scripted.Stall(), scripted.Action{}, refusesLate, 1, 100 * ms, "ip=::1,port=2\r\ntcp_port:2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var network memnet.Network
				var failedOver atomic.Bool
				serve := func(addr string, roleBefore scripted.Action, after map[string]scripted.Action) *scripted.Server {
					s := scripted.New(scripted.Options{Transactions: true, OnHandshake: identify, Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
						if failedOver.Load() {
							return after[req.Verb()]
						}
						return map[string]scripted.Action{"ROLE": roleBefore}[req.Verb()]
					}})
					l, err := network.Listen(addr)
					require.NoError(t, err)
					s.Serve(l)
					t.Cleanup(func() { _ = s.Close() })
					return s
				}
				own := bulk("# Replication\r\n" + ownInfo[name] + "\r\n")
				serve("old:1", master, map[string]scripted.Action{"ROLE": test.role, "INFO": own, "DECR": test.first, "INCR": test.second})
				info := bulk("# Replication\r\nslave0:state=online," + test.follower + "\r\n")
				promoted := serve("new:1", replica, map[string]scripted.Action{"ROLE": master, "INFO": info})
				outer := func(addr string) string { return strings.TrimPrefix(addr, "inner-") }
				c, err := New(Options{Addrs: []string{"old:1", "new:1"}, Map: outer, DialFunc: network.Dial})
				require.NoError(t, err)
				defer func() { _ = c.Close(); <-c.Done(); time.Sleep(time.Minute) }()
				require.NoError(t, c.Ping(bg))
				time.Sleep(time.Second)

				failedOver.Store(true)
				time.AfterFunc(ms, c.core.node.finder.Refresh)
				var cmds []*Cmd
				for range test.firsts {
					cmds = append(cmds, NewCmd("DECR", "first"))
				}
				began, errs := time.Now(), make([]error, test.firsts+1)
				_ = c.DoBatch(bg, append(cmds, Incr("second")), errs)
				if test.inDoubtAfter == 0 {
					require.NoError(t, errs[test.firsts])
					require.Equal(t, 1, promoted.Executions("second"))
					return
				}
				requireMaybe(t, errs[test.firsts])
				// The drain is sampled, and the jitter of discovery decides at which moments.
				due := began.Add(test.inDoubtAfter)
				require.WithinRange(t, time.Now(), due, due.Add(drainCheckEvery))
			})
		})
	}
}

// Each search dials every server, and a draining connection carries thousands of refusals.
func TestRefusalsOfAFormerPrimaryStartNoSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		var failedOver atomic.Bool
		var searches atomic.Int32
		for _, addr := range []string{"old:1", "new:1"} {
			s := scripted.New(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				primary := failedOver.Load() == (addr == "new:1")
				switch {
				case req.Verb() == "ROLE" && primary:
					return scripted.Reply("*1\r\n$6\r\nmaster\r\n")
				case req.Verb() == "ROLE":
					searches.Add(1)
					return scripted.Reply("*3\r\n$5\r\nslave\r\n$3\r\nnew\r\n:1\r\n")
				case req.Verb() == "INCR" && !primary:
					return scripted.Action{Delay: 90 * time.Millisecond, Refuse: "READONLY replica"}
				}
				return scripted.Action{}
			}})
			l, err := network.Listen(addr)
			require.NoError(t, err)
			s.Serve(l)
			defer s.Close()
		}
		c, err := New(Options{Addrs: []string{"old:1", "new:1"}, DialFunc: network.Dial})
		require.NoError(t, err)
		defer func() { _ = c.Close(); <-c.Done() }()
		require.NoError(t, c.Ping(bg))
		failedOver.Store(true)
		searches.Store(0)
		var calls sync.WaitGroup
		for range 50 {
			calls.Go(func() { assert.NoError(t, c.Do(bg, Incr("n"))) })
		}
		calls.Wait()
		require.LessOrEqual(t, searches.Load(), int32(5), "at the first refusal, at the redial, and every 2 s")
	})
}
