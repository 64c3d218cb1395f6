package vconn

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A request that cannot be taken back is not sent while the write before it is refused.
func TestIrrevocableUnitWaitsForTheFirstWrite(t *testing.T) {
	t.Parallel()
	const push = "EVAL return(redis.call('rpush','q','b')) 0"
	for last, behind := range map[string][]string{":0": {"PUBLISH news a"}, ":2": {push}, "*1 :2": {"MULTI", push, "EXEC"}} {
		s, d := server(t, testserver.RedisOptions{})
		s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
		c := dial(t, d, s.Addr())
		c.send(append([]string{"MULTI", "RPUSH q a", "EXEC"}, behind...)...)
		eventually(t, "a refusal", func() bool { return strings.Contains(s.Text("INFO", "errorstats"), "NOREPLICAS") })
		s.Text("CONFIG", "SET", "min-replicas-to-write", "0")

		c.do(nil, "+OK", "+QUEUED", "*1 :1")
		for range behind[1:] {
			c.reply()
		}
		require.Equal(t, last, c.reply())
	}
}

func TestUnitsRunWithoutTheRightToMulti(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all", "-multi")
	c := dial(t, d, s.Addr())
	c.send("AUTH ann pw", "EVAL return(7) 0", "INCR n", "MULTI", "INCR n", "EXEC", "INCR n")
	for _, want := range []string{"+OK", ":7", ":1", "+OK", "+QUEUED", "-NOPERM", ":2"} {
		require.Contains(t, c.reply(), want)
	}
}

func TestOnlyTrailingRefusedUnitsRunAgain(t *testing.T) {
	for _, tc := range []struct {
		commands, refused string // a request is refused once
		runs              []int  // for each command; 0: the client gets the refusal
	}{
		{"EVAL a 0, INCR b, INCR c", "b c", []int{1, 1, 1}},
		{"EVAL a 0, INCR b, INCR c", "a b c", []int{0, 0, 0}}, // go-redis resends all three
		{"EVAL a 0, INCR b, INCR c", "b", []int{1, 0, 1}},
		{"EVAL a 0, INCR b, GET c", "b", []int{1, 1, 2}},
		{"INCR a, EVAL b 0, INCR c, EVAL d 0, INCR e", "c d e", []int{1, 1, 1, 0, 1}},
		{"INCR a, EVAL b 0, INCR c, EVAL d 0, INCR e", "c e", []int{1, 1, 0, 1, 1}},
	} {
		refused := strings.Fields(tc.refused)
		script := func(req scripted.Request) scripted.Action {
			i := slices.Index(refused, req.Token())
			if i < 0 {
				return scripted.Action{}
			}
			refused = slices.Delete(refused, i, i+1)
			return scripted.Refuse("NOREPLICAS wait")
		}

		bubble(t, script, new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
			commands := strings.Split(tc.commands, ", ")
			c.send(commands...)
			for i, command := range commands {
				token := strings.Fields(command)[1]
				want := bulk(token)
				if tc.runs[i] == 0 {
					want = "-NOREPLICAS wait"
				}
				require.Equal(t, want, c.reply(), "%v", tc)
				require.Equal(t, tc.runs[i], s.Executions(token), "%s in %v", token, tc)
			}
		})
	}
}

// Write takes more than its usual share of a flood only while the server does not answer.
func TestWaitBehindOtherClientsIsNoStall(t *testing.T) {
	for delay, stalls := range map[time.Duration]bool{stallAfter / 2: false, 4 * stallAfter: true} {
		script := func(req scripted.Request) (a scripted.Action) {
			if req.Token() == "slow" {
				a.Delay = delay
			}
			return a
		}

		d := new(Dialer)
		bubble(t, script, d, func(t *testing.T, _ *scripted.Server, c *client) {
			// Connect first, so that no client's setup waits behind a slow request.
			c.ask("GET k")
			var others [8]*client
			for i := range others {
				others[i] = dial(t, d, "server")
				others[i].ask("GET k")
			}
			for _, other := range others {
				other.send("GET slow")
			}
			synctest.Wait()

			c.send("EVAL a 0", "INCR b")
			c.send("SET k " + strings.Repeat("v", readAhead))
			waited := c.timeWrite(request("GET k"))
			require.Equal(t, stalls, waited < 8*delay, "waited %v", waited)
			for range 4 {
				c.reply()
			}
		})
	}
}
