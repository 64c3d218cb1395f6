package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const popSource = `return redis.call("LPOP", KEYS[1])`

type outcomeChan chan error

func (c outcomeChan) Complete(_ fdengine.Command, err error) { c <- err }

// popCalls returns a function for each client API that can run a script. Each runs the popSource
// script once on a key.
func popCalls(c *Client) map[string]func(key string) (string, error) {
	text := func(r Reply, err error) (string, error) {
		if err != nil {
			return "", err
		}
		return r.Text()
	}
	run := func(s *Script) func(string) (string, error) {
		return func(key string) (string, error) { return text(c.RunScript(bg, s, []string{key})) }
	}
	raw := func(send func(*Cmd) error) func(string) (string, error) {
		return func(key string) (string, error) {
			cmd := NewScript(popSource).Eval([]string{key})
			if err := send(cmd); err != nil {
				return "", err
			}
			return cmd.Text()
		}
	}
	async := func(submit func(*Cmd, fdengine.Completion) error) func(string) (string, error) {
		return raw(func(cmd *Cmd) error {
			done := make(outcomeChan, 1)
			if err := submit(cmd, done); err != nil {
				return err
			}
			return <-done
		})
	}
	return map[string]func(string) (string, error){
		"RunScript":             run(NewScript(popSource)),
		"RunScript with replay": run(NewScript(popSource + " -- not cached yet").AllowReplay()),
		"Eval":                  func(key string) (string, error) { return text(c.Eval(bg, popSource, []string{key})) },
		"Do":                    raw(func(cmd *Cmd) error { return c.Do(bg, cmd.WithTimeout(time.Minute)) }),
		"Blocking":              raw(func(cmd *Cmd) error { return c.Blocking(bg, cmd) }),
		"DoBatch":               raw(func(cmd *Cmd) error { return c.DoBatch(bg, []*Cmd{cmd.WithTimeout(time.Minute)}, nil) }),
		"Submit":                async(func(cmd *Cmd, done fdengine.Completion) error { return c.Submit(bg, cmd, done) }),
		"TrySubmit":             async(func(cmd *Cmd, done fdengine.Completion) error { return c.TrySubmit(cmd, done) }),
	}
}

// fillList stores a list of the numbers below n.
func fillList(s *testserver.Redis, key string, n int) {
	for i := range n {
		s.Int("RPUSH", key, fmt.Sprint(i))
	}
}

// requirePops pops the list at key twice with each function from popCalls, and expects the numbers
// 0, 1, 2 and so on. It returns how many it popped.
func requirePops(t *testing.T, c *Client, key string) (popped int) {
	t.Helper()
	for name, pop := range popCalls(c) {
		for range 2 {
			got, err := pop(key)
			require.NoError(t, err, name)
			require.Equal(t, fmt.Sprint(popped), got, name)
			popped++
		}
	}
	return popped
}

func TestScriptsDrainAFullServer(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	fillList(s, "jobs", 50)
	s.Text("CONFIG", "SET", "maxmemory", "1")
	c := connect(t, Options{Addr: s.Addr()})
	require.Equal(t, 50-requirePops(t, c, "jobs"), s.Int("LLEN", "jobs"))

	p, length := c.Pipeline(), s.Int("LLEN", "jobs")
	first, next := p.RunScript(NewScript(popSource), []string{"jobs"}), p.Eval(popSource, []string{"jobs"})
	after := p.LLen("jobs")
	require.NoError(t, p.Exec(bg))
	for i, popped := range []*Result[Reply]{first, next} {
		got, err := popped.Val().Text()
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(50-length+i), got)
	}
	require.EqualValues(t, length-2, after.Val())

	// A script that writes and then returns its own OOM error has run, and must not be retried.
	left := s.Int("LLEN", "jobs")
	liar := NewScript(`redis.call("LPOP", KEYS[1]) return redis.error_reply("OOM mine")`)
	for _, limit := range []string{"1", "0"} {
		s.Text("CONFIG", "SET", "maxmemory", limit)
		require.Equal(t, "OOM", codeOf(second(c.RunScript(bg, liar, []string{"jobs"}))))
		require.Equal(t, "OOM", codeOf(c.Do(bg, liar.Eval([]string{"jobs"}))))
		left -= 2
		require.Equal(t, left, s.Int("LLEN", "jobs"))
	}

	s.Text("CONFIG", "SET", "maxmemory", "1")
	_, err := c.RunScript(bg, NewScript(`return redis.call("SET", KEYS[1], 1)`), []string{"more"})
	require.ErrorContains(t, err, "OOM")
	require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
	require.Zero(t, s.Int("EXISTS", "more"))
}

func TestScriptsFollowASlotToAFullServer(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	require.NoError(t, c.Ping(bg))
	slot := slotOfKey("jobs")
	from, to := nodes.Master(slot), nodes.Master((slot+8192)%16384)
	fillList(from, "jobs", 50)
	to.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", fmt.Sprint(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
	host, port, _ := net.SplitHostPort(to.Addr())
	from.Text("MIGRATE", host, port, "jobs", "0", "60000")
	to.Text("CONFIG", "SET", "maxmemory", "1")
	requirePops(t, c, "jobs")
}

// keepBusy calls the send function, which must run an endless script, and returns once s replies
// BUSY. The returned function waits for the script's outcome.
func keepBusy(t *testing.T, s *testserver.Redis, send func() error) (ended func() error) {
	t.Helper()
	outcome := make(chan error, 1)
	go func() { outcome <- send() }()
	pollUntil(t, func() bool {
		_, err := s.Do("PING")
		return err != nil
	})
	return func() error { return <-outcome }
}

func TestKillReachesABusyServer(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Password: "secret", Args: []string{"--lua-time-limit", "10"}})
	ctx, cancel := context.WithTimeout(bg, 3*time.Minute)
	defer cancel()
	base := Options{Addr: s.Addr(), Password: "secret", DialTimeout: time.Minute, Engine: fdengine.Options{ReadTimeout: time.Minute}}
	runner := connect(t, base)
	loop := func() error { return second(runner.Eval(ctx, "while true do end", []string{"k"})) }

	killers := map[string]*Client{"the script's own client": runner, "a new client": connect(t, base)}
	o := base
	o.Protocol, o.ClientName = 2, "killer"
	killers["RESP2"] = connect(t, o)
	if !onCluster(t) {
		o = base
		o.Addr = ""
		o.Addrs = []string{testserver.FreeAddr(t), s.Addr()}
		o.DB = 3
		killers["Addrs"] = connect(t, o)
	}
	for name, c := range killers {
		ended := keepBusy(t, s, loop)
		require.NoError(t, c.ScriptKill(ctx), name)
		require.ErrorContains(t, ended(), "killed", name)
	}
	ended := keepBusy(t, s, loop)
	detected, err := Open(ctx, base)
	require.NoError(t, err)
	t.Cleanup(func() { _ = detected.Close(); <-detected.Done() })
	require.NoError(t, detected.ScriptKill(ctx))
	require.ErrorContains(t, ended(), "killed")
	require.Equal(t, "NOTBUSY", codeOf(runner.ScriptKill(ctx)))

	if since7() {
		s.Text("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('spin', function() while true do end end)")
		ended := keepBusy(t, s, func() error { return second(runner.FCall(ctx, "spin", []string{"k"})) })
		stats, err := runner.Masters()[0].FunctionStats(ctx)
		require.NoError(t, err)
		require.Equal(t, "spin", stats.Running.Name)
		require.NoError(t, connect(t, base).FunctionKill(ctx))
		require.ErrorContains(t, ended(), "killed")
	}
}

// While a script keeps the server busy, a connection past its MaxAge cannot be replaced. SCRIPT
// KILL must still get through.
func TestKillReachesABusyServerAtARenewal(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Args: []string{"--lua-time-limit", "10"}})
	runner := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{ReadTimeout: time.Minute}})
	killer := connect(t, Options{Addr: s.Addr(), DialTimeout: time.Minute, MaxAge: 100 * time.Millisecond})
	require.NoError(t, killer.Set(bg, "k", "v"))
	expired := time.After(100 * time.Millisecond)
	ended := keepBusy(t, s, func() error { return second(runner.Eval(bg, "while true do end", []string{"k"})) })
	<-expired
	require.NoError(t, killer.ScriptKill(bg))
	require.ErrorContains(t, ended(), "killed")
}

func TestGateAppliesToAKillOnATemporaryConnection(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Args: []string{"--lua-time-limit", "10"}})
	forbidden := errors.New("forbidden")
	o := Options{Addr: s.Addr(), DialTimeout: time.Minute, Engine: fdengine.Options{ReadTimeout: time.Minute}}
	killer := connect(t, o)
	o.Engine.Gate = func(_ context.Context, cmd fdengine.Command) error {
		if c, ok := cmd.(*Cmd); ok && strings.HasPrefix(c.Name(), "SCRIPT") {
			return forbidden
		}
		return nil
	}
	runner := connect(t, o)
	ended := keepBusy(t, s, func() error { return second(runner.Eval(bg, "while true do end", []string{"k"})) })
	require.ErrorIs(t, runner.ScriptKill(bg), forbidden)
	require.ErrorIs(t, connect(t, o).ScriptKill(bg), forbidden)
	require.NoError(t, killer.ScriptKill(bg))
	require.ErrorContains(t, ended(), "killed")
}

// A circuit breaker's veto looks like an outage, and an outage normally makes the client resend
// SCRIPT KILL. The resend must not bypass the breaker.
func TestOpenBreakerStopsAKill(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	gate := func(_ context.Context, cmd fdengine.Command) error {
		if c, ok := cmd.(*Cmd); ok && strings.HasPrefix(c.Name(), "SCRIPT") {
			return fdengine.ErrUnavailable
		}
		return nil
	}
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{Gate: gate}})
	require.ErrorIs(t, c.ScriptKill(bg), fdengine.ErrUnavailable)
	require.NotContains(t, s.Text("INFO", "commandstats"), "script")
}

func TestAReplicaThatRefusesReadsCanBeInspectedAndPromoted(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, noReplicaOf)
	s := start(t, testserver.RedisOptions{Args: []string{"--replica-serve-stale-data", "no"}})
	demote(t, s)
	c := connect(t, Options{Addr: s.Addr()})
	info, err := Ask(bg, c, split("INFO replication"), (*Cmd).Text)
	require.NoError(t, err)
	require.Contains(t, info, "master_link_status:down")
	do(t, c, split("REPLICAOF NO ONE"))
	do(t, c, Set("k", "v"))
	require.Equal(t, "v", s.Text("GET", "k"))
}
