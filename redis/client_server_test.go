package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

func TestCommonCommandsWorkInRESP2AndRESP3(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Unix: true, Password: "secret"})
	for name, o := range map[string]Options{
		"RESP3":          {Addr: s.Addr(), Password: "secret", ClientName: "fd-three"},
		"RESP2":          {Addr: s.Addr(), Password: "secret", Protocol: 2, ClientName: "fd-two"},
		"other database": {Addr: s.Addr(), Password: "secret", DB: 2, ClientName: "fd-db"},
		"unix":           {Network: "unix", Addr: s.UnixSocket(), Password: "secret", DB: 4, ClientName: "fd-unix"},
	} {
		t.Run(name, func(t *testing.T) {
			if o.DB != 0 {
				skipOnCluster(t, oneDatabase)
			}
			c := connect(t, o)
			require.NoError(t, c.Ping(context.Background()))
			do(t, c, Set("k", "v").Arg("PX").ArgInt(60000))
			got, err := do(t, c, Get("k")).Text()
			require.NoError(t, err)
			require.Equal(t, "v", got)
			_, err = do(t, c, Get("missing")).Text()
			require.ErrorIs(t, err, Nil)
			n, err := do(t, c, IncrBy("n", 41)).Int64()
			require.NoError(t, err)
			require.EqualValues(t, 41, n)
			do(t, c, HSet("h", "a", "1", "b", "2"))
			m, err := do(t, c, HGetAll("h")).Map()
			require.NoError(t, err)
			require.Equal(t, resp.Map{{Key: "a", Value: "1"}, {Key: "b", Value: "2"}}, m)
			do(t, c, RPush("l", "x", "y"))
			l, err := do(t, c, NewCmd("LRANGE", "l", 0, -1)).Strings()
			require.NoError(t, err)
			require.Equal(t, []string{"x", "y"}, l)
			do(t, c, NewCmd("ZADD", "z", 1.5, "m"))
			f, err := do(t, c, NewCmd("ZSCORE", "z", "m")).Float64()
			require.NoError(t, err)
			require.Equal(t, 1.5, f)
			id, err := do(t, c, XAdd("s", "*", "f", "v")).Text()
			require.NoError(t, err)
			require.Contains(t, id, "-")
			set, err := do(t, c, NewCmd("PEXPIRE", "k", 60_000)).Bool()
			require.NoError(t, err)
			require.True(t, set)
			err = c.Do(context.Background(), LPush("k", "x"))
			require.Equal(t, "WRONGTYPE", codeOf(err))
			info, err := do(t, c, NewCmd("CLIENT", "INFO")).Text()
			require.NoError(t, err)
			require.Contains(t, info, " name="+o.ClientName+" ")
			require.Contains(t, info, fmt.Sprintf(" db=%d ", o.DB))
			for _, key := range []string{"k", "n", "h", "l", "z", "s"} {
				n, err = do(t, c, Del(key)).Int64()
				require.NoError(t, err)
				require.EqualValues(t, 1, n)
			}
		})
	}
}

func TestUsersPasswordsAndCertificatesAreChecked(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{TLS: true, Password: "secret"})
	s.Text("ACL", "SETUSER", "worker", "on", ">pw", "~*", "+@all", denyClient("kill"), "-flushall")
	s.Text("ACL", "SETUSER", "least", "on", ">pw", "~*", "+echo")
	for name, tc := range map[string]struct {
		o    Options
		want string // expected error code, or empty for success
	}{
		"user":              {Options{Username: "worker", Password: "pw"}, ""},
		"least rights":      {Options{Username: "least", Password: "pw"}, ""},
		"the same, RESP2":   {Options{Username: "least", Password: "pw", Protocol: 2}, ""},
		"user, RESP2":       {Options{Username: "worker", Password: "pw", Protocol: 2}, ""},
		"wrong password":    {Options{Username: "worker", Password: "hunter2"}, "WRONGPASS"},
		"no password":       {Options{}, "NOAUTH"},
		"wrong, RESP2":      {Options{Password: "hunter2", Protocol: 2}, "WRONGPASS"},
		"no such database":  {Options{Password: "secret", DB: 99}, "ERR"},
		"secret, over TLS":  {Options{Password: "secret", Addr: s.TLSAddr(), TLS: s.TLSConfig()}, ""},
		"asked credentials": {Options{Credentials: func(context.Context) (string, string, error) { return "worker", "pw", nil }}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			if tc.o.DB != 0 {
				skipOnCluster(t, oneDatabase)
			} else if tc.o.Username == "least" {
				skipOnCluster(t, needsSlots)
			}
			if tc.o.Addr == "" {
				tc.o.Addr = s.Addr()
			}
			tc.o.Engine.MaxOutage = time.Hour
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			err := connect(t, tc.o).Do(ctx, Echo("x"))
			if tc.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
			require.Equal(t, tc.want, codeOf(err))
			require.NotContains(t, err.Error(), "hunter2")
			require.NoError(t, ctx.Err(), "it does not wait for MaxOutage")
		})
	}
	c := connect(t, Options{Addr: s.Addr(), Username: "worker", Password: "pw"})
	require.Equal(t, "NOPERM", codeOf(c.Do(context.Background(), NewCmd("FLUSHALL"))))
	require.NoError(t, c.Do(context.Background(), Echo("still here")))
}

// Closing a socket does not stop the server from running commands that it has already received.
// Unless the client fences the old connection, a write left on it could overwrite a later one.
func TestWriteOnTimedOutConnectionNeverRunsAfterItsReplay(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{ReadTimeout: testserver.ShortTimeout}})
	id, err := do(t, c, NewCmd("CLIENT", "ID")).Int64()
	require.NoError(t, err)
	// A blocking command keeps the server from running what follows it on this connection.
	blocked, old := newOutcome(), newOutcome()
	require.NoError(t, c.Submit(context.Background(), raw{NewCmd("BLPOP", "list", "0")}, blocked))
	require.NoError(t, c.Submit(context.Background(), Set("k", "old").AllowReplay(), old))
	<-blocked.done
	requireMaybe(t, blocked.err)
	<-old.done
	require.NoError(t, old.err, "replayed")
	do(t, c, Set("k", "new"))
	s.Text("RPUSH", "list", "unblock")
	require.NotContains(t, s.Text("CLIENT", "LIST"), fmt.Sprintf("id=%d ", id))
	require.Equal(t, "new", s.Text("GET", "k"))
	require.Equal(t, "1", s.Text("LLEN", "list"), "the old BLPOP is gone too")
}

// sessionEnds is an Observer that sends on its channel whenever a session ends.
type sessionEnds chan struct{}

func (e sessionEnds) Observe(ev fdengine.Event) {
	if ev.Kind == fdengine.EventSessionEnd {
		e <- struct{}{}
	}
}

func TestIdleConnectionClosedByServerIsDetectedImmediately(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	ended := make(sessionEnds, 100)
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{Observer: ended}})
	for i := range 20 {
		id, err := do(t, c, NewCmd("CLIENT", "ID")).Text()
		require.NoError(t, err)
		require.Equal(t, "1", s.Text("CLIENT", "KILL", "ID", id))
		<-ended // the reader detects the close although no command is pending
		n, err := do(t, c, Incr("n")).Int64()
		require.NoError(t, err)
		require.EqualValues(t, i+1, n)
	}
	require.Equal(t, "20", s.Text("GET", "n"), "each ran exactly once")
}

func TestDecoderErrorFailsOnlyItsOwnCommand(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	bad := newOutcome()
	require.NoError(t, c.Submit(context.Background(), failing{Echo("bad")}, bad))
	var cmds []*Cmd
	for i := range 100 {
		cmds = append(cmds, Echo(fmt.Sprint(i)))
	}
	for i, err := range submitAll(t, c, cmds) {
		require.NoError(t, err)
		got, err := cmds[i].Text()
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(i), got)
	}
	<-bad.done
	require.ErrorIs(t, bad.err, errDecoder)
	require.EqualValues(t, 1, c.Stats().Pool.Dials)
}

func TestInvalidationsOfARealServerArePushes(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	pushes := make(chan string, 1000)
	c := connect(t, Options{Addr: s.Addr(), OnPush: func(frame []byte) { pushes <- string(frame) }})
	require.NoError(t, c.Do(context.Background(), raw{NewCmd("CLIENT", "TRACKING", "ON", "BCAST")}))
	var cmds []*Cmd
	for i := range 200 {
		cmds = append(cmds, Set(fmt.Sprintf("k%d", i), "v"), Echo(fmt.Sprint(i)))
	}
	for i, err := range submitAll(t, c, cmds) {
		require.NoError(t, err)
		if i%2 == 1 {
			got, err := cmds[i].Text()
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(i/2), got)
		}
	}
	require.Contains(t, <-pushes, "invalidate")
	require.EqualValues(t, 1, c.Stats().Pool.Dials)
}

func TestOversizedReplyFailsAsAnsweredWithoutRetry(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{MaxReply: 1 << 20}})
	do(t, c, Set("big", strings.Repeat("x", 2<<20)))
	do(t, c, Set("fits", strings.Repeat("x", 1<<19)))
	s.Text("CONFIG", "RESETSTAT")
	err := c.Do(context.Background(), Get("big"))
	require.ErrorIs(t, err, fdengine.ErrTooLarge)
	require.Equal(t, carry.Answered, fdengine.FateOf(err))
	b, err := do(t, c, NewCmd("GETRANGE", "fits", 0, -1)).Bytes()
	require.NoError(t, err)
	require.Len(t, b, 1<<19)
	require.Contains(t, s.Text("INFO", "commandstats"), "cmdstat_get:calls=1,")
	require.EqualValues(t, 2, c.Stats().Pool.Dials)
}

func TestServerAtMaxClientsCountsAsAFailedDial(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	w := s.Witness()
	_, err := w.Do("CONFIG", "SET", "maxclients", "1")
	require.NoError(t, err)
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{MaxOutage: testserver.ShortTimeout, BackoffMax: 20 * time.Millisecond}})
	err = c.Do(context.Background(), Incr("n"))
	require.ErrorIs(t, err, fdengine.ErrUnavailable)
	require.Equal(t, carry.NotSent, fdengine.FateOf(err))
	_, err = w.Do("CONFIG", "SET", "maxclients", "100")
	require.NoError(t, err)
	awaitConnected(t, c)
	n, err := do(t, c, Incr("n")).Int64()
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
}

func TestTransactionsOfARealServer(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	stop := make(chan struct{})
	wait := echoes(t, c, 4, stop)
	a, b := Incr("{t}n"), HGetAll("{t}h")
	require.NoError(t, c.Do(context.Background(), NewTx(HSet("{t}h", "f", "v"), a, b)))
	n, err := a.Int64()
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
	m, err := b.Map()
	require.NoError(t, err)
	require.Equal(t, resp.Map{{Key: "f", Value: "v"}}, m)

	var te *TxError
	err = c.Do(context.Background(), NewTx(Set("{t}x", "1"), Incr("{t}h"), Set("{t}y", "1")))
	require.ErrorAs(t, err, &te)
	require.False(t, te.Aborted)
	require.Equal(t, 1, te.Index)
	require.Equal(t, "11", s.Text("GET", "{t}x")+s.Text("GET", "{t}y"), "the others took effect")

	err = c.Do(context.Background(), NewTx(Set("{t}x", "2"), NewCmd("NOSUCH"), Set("{t}y", "2")))
	require.ErrorAs(t, err, &te)
	require.True(t, te.Aborted)
	require.Equal(t, 1, te.Index)
	require.Equal(t, "11", s.Text("GET", "{t}x")+s.Text("GET", "{t}y"), "nothing took effect")

	s.Text("CONFIG", "SET", "maxmemory", "1")
	err = c.Do(context.Background(), NewTx(Get("{t}x"), Set("{t}y", "3")))
	require.ErrorAs(t, err, &te)
	require.True(t, te.Aborted)
	require.Equal(t, "OOM", codeOf(err))
	s.Text("CONFIG", "SET", "maxmemory", "0")
	close(stop)
	require.Positive(t, wait())

	// A transaction that the server discards is retried automatically until the cause clears.
	s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
	out := newOutcome()
	tx := NewTx(Incr("{t}n"), Incr("{t}n"))
	require.NoError(t, c.Submit(context.Background(), tx, out))
	for c.Stats().Engine.Refusals < 2 {
		require.NoError(t, c.Do(context.Background(), Echo("wait")))
	}
	s.Text("CONFIG", "SET", "min-replicas-to-write", "0")
	<-out.done
	require.NoError(t, out.err)
	require.Equal(t, "3", s.Text("GET", "{t}n"))
}

func TestWriteToDemotedServerRunsOnceAfterPromotion(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, noReplicaOf)
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	do(t, c, Incr("n"))
	demote(t, s)
	out := newOutcome()
	require.NoError(t, c.Submit(context.Background(), Incr("n"), out))
	for c.Stats().Pool.Dials < 2 {
		require.NoError(t, c.Do(context.Background(), Echo("wait")))
	}
	s.Text("REPLICAOF", "NO", "ONE")
	<-out.done
	require.NoError(t, out.err)
	require.Equal(t, "2", s.Text("GET", "n"))
	require.Positive(t, c.Stats().Engine.Refusals)
}
