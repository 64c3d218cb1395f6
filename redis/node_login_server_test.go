package redis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// switchable returns options whose login is the user in the second result, at first "old". The
// user "new" exists too. The client asks for the login ten times a second.
func switchable(s *testserver.Redis) (Options, *atomic.Value) {
	user := new(atomic.Value)
	for _, name := range []string{"new", "old"} {
		s.Text("ACL", "SETUSER", name, "on", ">secret-password", "~*", "&*", "+@all")
		user.Store(name)
	}
	return Options{Addr: s.Addr(), Login: func(context.Context) (Login, error) {
		return Login{Username: user.Load().(string), Password: "secret-password", RenewAt: time.Now().Add(100 * time.Millisecond)}, nil
	}}, user
}

// awaitClient waits for a line of CLIENT LIST that contains all parts, and returns its id.
func awaitClient(t *testing.T, s *testserver.Redis, parts ...string) (id string) {
	require.Eventually(t, func() bool {
		for line := range strings.Lines(s.Text("CLIENT", "LIST")) {
			found := true
			for _, part := range parts {
				found = found && strings.Contains(line, part)
			}
			if found {
				id = strings.TrimPrefix(strings.Fields(line)[0], "id=")
				return true
			}
		}
		return false
	}, time.Minute, 5*time.Millisecond, "%q", parts)
	return id
}

func TestEachBlockingCommandMovesToTheNewLogin(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ block, feed string }{
		{"BLPOP k 0", "RPUSH k value"},
		{"BRPOP {k}other k 600.5", "RPUSH k value"},
		{"BLMOVE k {k}to LEFT RIGHT 0", "RPUSH k value"},
		{"BLMPOP 0 1 k LEFT", "RPUSH k value"},
		{"BZPOPMIN k 0", "ZADD k 1 value"},
		{"XREAD COUNT 1 BLOCK 0 STREAMS k $", "XADD k * f value"},
		{"XREADGROUP GROUP BLOCK c BLOCK 600000 STREAMS {k}s >", "XADD {k}s * f value"},
	} {
		t.Run(tc.block, func(t *testing.T) {
			t.Parallel()
			s, words := start(t, testserver.RedisOptions{}), strings.Fields(tc.block)
			s.Need(t, words[0])
			s.Text("XGROUP", "CREATE", "{k}s", "BLOCK", "$", "MKSTREAM")
			o, user := switchable(s)
			c := connect(t, o)
			cmd := putAll(Build(words[0]), words[1:])
			result := make(chan error, 1)
			go func() { result <- c.Blocking(t.Context(), cmd) }()
			awaitClient(t, s, "flags=b", "user=old")
			user.Store("new")
			awaitClient(t, s, "flags=b", "user=new")
			_, err := s.Do(strings.Fields(tc.feed)...)
			require.NoError(t, err)
			require.NoError(t, <-result)
			require.Contains(t, string(cmd.reply), "value")
			require.NotContains(t, s.Text("INFO", "commandstats"), "unblock")
		})
	}
}

// The entry is added while the new connection is set up, when no XREAD is blocked.
func TestXReadFromTheEndGetsAnEntryAddedDuringARenewal(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("XADD", "k", "1-1", "f", "before")
	o, user := switchable(s)
	o.OnConnect = func(ctx context.Context, c *Conn) error {
		if list := s.Text("CLIENT", "LIST"); user.Load() == "new" && !strings.Contains(list, "flags=b") {
			_, _ = s.Do("XADD", "k", "2-1", "f", "during") // a second XADD is refused
		}
		return nil
	}
	c := connect(t, o)
	go func() { awaitClient(t, s, "flags=b"); user.Store("new") }()
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	got, err := c.XRead(ctx, XReadArgs{Streams: []string{"{k}missing", "k", "$", "$"}, Block: Forever})
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(got), "during")
	require.NotContains(t, fmt.Sprint(got), "before")
}

// Without the ID of the last entry, an XREAD in parts could skip one, so it outlasts the renewals.
func TestXReadWithoutXRevRangeIsSentWhole(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o, _ := switchable(s)
	s.Text("ACL", "SETUSER", "old", "-xrevrange")
	require.NoError(t, connect(t, o).Blocking(bg, NewCmd("XREAD", "BLOCK", 600, "STREAMS", "k", "$")))
	require.Contains(t, s.Text("INFO", "commandstats"), "cmdstat_xread:calls=1,")
}

func TestBlockingWithALoginEndsAsUsual(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o, _ := switchable(s)
	c := connect(t, o)
	t.Run("timeout", func(t *testing.T) {
		began := time.Now()
		_, err := c.BLPop(bg, 500*time.Millisecond, "k")
		require.ErrorIs(t, err, Nil)
		require.Greater(t, time.Since(began), 490*time.Millisecond)
	})
	t.Run("deadline", func(t *testing.T) {
		require.ErrorIs(t, c.Blocking(bg, NewCmd("BLPOP", "k", 0).WithTimeout(500*time.Millisecond)), context.DeadlineExceeded)
	})
	t.Run("CLIENT UNBLOCK", func(t *testing.T) {
		o.Login = func(context.Context) (Login, error) {
			return Login{Username: "new", Password: "secret-password", RenewAt: time.Now().Add(time.Hour)}, nil
		}
		go func() { s.Int("CLIENT", "UNBLOCK", awaitClient(t, s, "flags=b", "user=new")) }()
		_, err := connect(t, o).BLPop(bg, Forever, "k")
		require.ErrorIs(t, err, Nil)
	})
}

func TestRefusedLoginClosesNoConnection(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o, user := switchable(s)
	c := connect(t, o)
	require.NoError(t, c.Do(bg, Incr("n")))
	user.Store("later")
	require.Eventually(t, func() bool { return strings.Contains(s.Text("INFO", "errorstats"), "WRONGPASS") }, time.Minute, 5*time.Millisecond)
	require.NoError(t, c.Do(bg, Incr("n")))
	require.NoError(t, c.Watch(bg, func(*Conn) error { return nil }, "n"), "a new connection uses the old login")
	require.EqualValues(t, 1, c.Stats().Engine.Sessions)

	s.Text("ACL", "SETUSER", "later", "on", ">secret-password", "~*", "+@all")
	require.Eventually(t, func() bool { return !strings.Contains(s.Text("CLIENT", "LIST"), "user=old") }, time.Minute, 5*time.Millisecond)
	require.NoError(t, c.Do(bg, Incr("n")))
}

func TestRevokedLoginIsReplacedBeforeItsTime(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o, user := switchable(s)
	o.Login = func(context.Context) (Login, error) {
		return Login{Username: user.Load().(string), Password: "secret-password"}, nil
	}
	c := connect(t, o)
	require.NoError(t, c.Ping(bg))
	user.Store("new")
	s.Int("ACL", "DELUSER", "old")
	require.NoError(t, c.Do(bg, Set("k", "v").AllowReplay()))
}

func TestLoginFailureIsReported(t *testing.T) {
	t.Parallel()
	s, errDown := start(t, testserver.RedisOptions{}), errors.New("no token")
	o := Options{Addr: s.Addr(), Login: func(context.Context) (Login, error) { return Login{}, errDown }}
	testserver.EscalateAfterPause(t, time.Second, func(outage time.Duration) bool {
		o.Engine.MaxOutage = outage
		err := connect(t, o).Ping(bg)
		require.ErrorIs(t, err, fdengine.ErrNotSent)
		return errors.Is(err, errDown)
	})

	o.Password = "static"
	require.ErrorContains(t, o.Validate(), "Login and Credentials, Username or Password are both set")
}

func TestLoginNeverShowsItsPassword(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o, _ := switchable(s)
	login, _ := o.Login(bg)
	var log strings.Builder
	slog.New(slog.NewJSONHandler(&log, nil)).Info("", "login", login)
	encoded, err := json.Marshal(login)
	require.NoError(t, err)
	shown := log.String() + string(encoded)
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		shown += fmt.Sprintf(strings.Repeat(verb, 4), login, &login, []Login{login}, o)
	}
	assert.NotContains(t, shown, "secret")
	assert.Contains(t, shown, "user old")
}

// Between two parts, a blocked call keeps its place in Options.Blocking and still delays Shutdown.
func TestBlockedCallStaysRunningAcrossRenewals(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o, user := switchable(s)
	o.Blocking = 1
	c, results := connect(t, o), make(chan error, 3)
	pop := func(key string) { _, err := c.BLPop(t.Context(), Forever, key); results <- err }
	go pop("first")
	awaitClient(t, s, "flags=b", "user=old")
	go pop("second")
	user.Store("new")
	awaitClient(t, s, "flags=b", "user=new")
	go func() { _, err := c.Shutdown(t.Context()); results <- err }()
	require.ErrorIs(t, <-results, fdengine.ErrClosed, "the call that waits for a place")
	pops := func() string {
		_, calls, _ := strings.Cut(s.Text("INFO", "commandstats"), "cmdstat_blpop:")
		return strings.Split(calls, ",")[0]
	}
	for range 2 {
		before := pops()
		require.Eventually(t, func() bool { return pops() != before }, time.Minute, 5*time.Millisecond, "another part")
	}
	s.Int("RPUSH", "first", "job")
	require.NoError(t, <-results)
	require.NoError(t, <-results)
}

// If each call returns a new token, one master's refusals cost the others no connection.
func TestRefusingMasterLeavesOthersConnected(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t)
	for _, slot := range []int{0, 8000, 16000} {
		nodes.Master(slot).Text("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all")
	}
	refusing, healthy := nodes.Master(15495), nodes.Master(3300) // the slots of "a" and "b"
	refusing.Text("ACL", "SETUSER", "app", ">first")
	var minting atomic.Bool
	var minted atomic.Int32
	c := connectCluster(t, Options{Addrs: []string{healthy.Addr()}, Login: func(context.Context) (Login, error) {
		if !minting.Load() {
			return Login{Username: "app", Password: "first", RenewAt: time.Now().Add(100 * time.Millisecond)}, nil
		}
		return Login{Username: "app", Password: fmt.Sprint("token", minted.Add(1)), RenewAt: time.Now().Add(time.Hour)}, nil
	}})
	require.NoError(t, c.Do(bg, Incr("a")))
	connections := map[int64]bool{}
	pollUntil(t, func() bool {
		id, err := Ask(bg, c.MasterOf([]byte("b")), NewCmd("CLIENT", "ID"), (*Cmd).Int64)
		require.NoError(t, err)
		connections[id] = true
		minting.Store(true)
		return minted.Load() >= 8
	})
	require.LessOrEqual(t, len(connections), 2)
	require.NoError(t, c.Do(bg, Incr("a")))
}
