package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/fdengine/bindingtest"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server is a real memcached. Its methods use the classic text commands, not the client.
type server struct {
	*testserver.Process
	t       *testing.T
	conn    net.Conn
	replies *bufio.Reader
}

func start(t *testing.T) server {
	p := testserver.StartMemcached(t)
	conn, err := net.Dial("tcp", p.Addr())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return server{p, t, conn, bufio.NewReader(conn)}
}

// ask returns the reply to request. It sends a no-op behind it, whose reply marks the end.
func (s server) ask(request string) (reply string, err error) {
	_ = s.conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.WriteString(s.conn, request+"mn\r\n"); err != nil {
		return "", err
	}

	for {
		line, err := s.replies.ReadString('\n')
		if err != nil || line == "MN\r\n" {
			return reply, err
		}
		reply += line
	}
}

func (s server) store(key, value string) error {
	_, err := s.ask(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value))
	return err
}

// value returns the value stored under key, or "" if the key is missing.
func (s server) value(key string) string {
	reply, err := s.ask("get " + key + "\r\n")
	require.NoError(s.t, err)
	_, rest, _ := strings.Cut(reply, "\r\n")
	return strings.TrimSuffix(rest, "\r\nEND\r\n")
}

func (s server) connect() *client {
	c, err := newClient(pool.Options{Addr: s.Addr()})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestRun(t *testing.T) {
	var out strings.Builder
	require.NoError(t, run(t.Context(), []string{start(t).Addr()}, &out))
	require.Equal(t, "greeting is hello\nfarewell is not cached\n", out.String())
}

var badKeys = []string{"", "a b", "a\r\nmn", "a\x00", strings.Repeat("k", 251)}

func TestIncrConforms(t *testing.T) {
	t.Parallel()
	s := start(t)
	err := bindingtest.Run(t.Context(), bindingtest.Config[*client]{
		Open: func(dial bindingtest.DialFunc) (*client, error) {
			return newClient(pool.Options{Addr: s.Addr(), DialFunc: dial})
		},
		Do: func(ctx context.Context, c *client, key string) (string, error) {
			cmd := incr(key)
			err := c.Do(ctx, cmd)
			return cmd.value, err
		},
		Witness: func(key string) (runs int, reply string, err error) {
			reply = s.value(key)          // read without the client under test
			runs, _ = strconv.Atoi(reply) // 0 if the key is missing
			return runs, reply, nil
		},
		BadKeys: []string{"", "a b", "a\r\nmn", strings.Repeat("k", 251)},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestGetAndSetConform(t *testing.T) {
	t.Parallel()
	s := start(t)
	valueOf := func(key string) string { return "EN\r\n" + key }
	config := func(build func(key string) *command) bindingtest.Config[*client] {
		return bindingtest.Config[*client]{
			BadKeys:      badKeys,
			StressRounds: 1,
			Open: func(dial bindingtest.DialFunc) (*client, error) {
				return newClient(pool.Options{Addr: s.Addr(), DialFunc: dial})
			},
			Do: func(ctx context.Context, c *client, key string) (string, error) {
				cmd := build(key)
				err := c.Do(ctx, cmd)
				return cmd.value, err
			},
		}
	}
	gets := config(get)
	gets.ReadOnly = true
	gets.Prepare = func(key string) error { return s.store(key, valueOf(key)) }
	gets.Witness = func(key string) (int, string, error) { return 0, s.value(key), nil }
	require.NoError(t, bindingtest.Run(t.Context(), gets))

	sets := config(func(key string) *command { return set(key, valueOf(key)) })
	sets.Witness = func(key string) (int, string, error) { return strings.Count(s.value(key), valueOf(key)), "", nil }
	require.NoError(t, bindingtest.Run(t.Context(), sets))
}

// unchecked is a command whose request bypasses the validation.
type unchecked struct {
	*command
	request string
}

func (u unchecked) AppendRequest(dst []byte) ([]byte, error) { return append(dst, u.request...), nil }

func TestNoGetReturnsAnotherKeysValue(t *testing.T) {
	s := start(t)
	c := s.connect()
	for i := range 100 {
		require.NoError(t, s.store(fmt.Sprint("k", i), fmt.Sprint("v", i)))
	}
	long := strings.Repeat("k", 251)
	for name, tc := range map[string]struct {
		cmd  fdengine.Command
		cuts bool
	}{
		"long key":           {set(long, "v"), false},
		"large value":        {set("large", strings.Repeat("x", 2<<20)), false},
		"not a number":       {incr("k0"), false},
		"unchecked long key": {unchecked{get("x"), "ms " + long + " 1\r\nv\r\n"}, true},
		"two replies":        {unchecked{get("x"), "mg x k v\r\nmg k1 k v\r\n"}, true},
		"no reply":           {unchecked{get("x"), "mg x k v q\r\n"}, true},
	} {
		cmds := []fdengine.Command{tc.cmd}
		for i := range 100 {
			cmds = append(cmds, get(fmt.Sprint("k", i)))
		}
		errs := make([]error, len(cmds))
		require.Error(t, c.DoBatch(t.Context(), cmds, errs), name)
		require.Error(t, errs[0], name)
		failed := 0
		for i, cmd := range cmds[1:] {
			if err := errs[1+i]; err != nil {
				require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err), name)
				failed++
			} else {
				require.Equal(t, fmt.Sprint("v", i), cmd.(*command).value, name)
			}
		}
		require.True(t, failed == 0 || tc.cuts && failed == 1, "%s: %d gets failed", name, failed)
	}
}

func TestMissIsReturnedUnwrapped(t *testing.T) {
	err := start(t).connect().Do(t.Context(), get("nothing"))
	require.Equal(t, ErrMiss, err)
	require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
}

// replayable lets c be resent, since a client may write it before it notices that its server has died.
func replayable(c *command) *command {
	c.class = fdengine.Replay
	return c
}

func TestFailover(t *testing.T) {
	standby, primary := start(t), start(t)
	require.NoError(t, primary.store("primary", "1"))
	c, err := newFailoverClient([]string{standby.Addr(), primary.Addr()})
	require.NoError(t, err)
	defer c.Close()
	require.NoError(t, c.Do(t.Context(), set("k", "before")))
	require.Equal(t, "before", primary.value("k"))
	require.Empty(t, standby.value("k"))

	primary.Kill9()
	done := make(chan error, 1)
	go func() { done <- c.Do(t.Context(), replayable(set("k", "after"))) }()
	require.NoError(t, standby.store("primary", "1"))
	require.NoError(t, <-done)
	require.Equal(t, "after", standby.value("k"))
}

func TestRotationPassesASilentAndADeadServer(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // never accepts, so a handshake gets no reply
	require.NoError(t, err)
	defer silent.Close()
	used, spare := start(t), start(t)
	c, err := newRotatingClient([]string{silent.Addr().String(), used.Addr(), spare.Addr()})
	require.NoError(t, err)
	defer c.Close()

	require.NoError(t, c.Do(t.Context(), set("k", "before")))
	if used.value("k") == "" { // a busy machine made that dial time out too
		used, spare = spare, used
	}
	require.Equal(t, "before", used.value("k"))

	used.Kill9()
	require.NoError(t, c.Do(t.Context(), replayable(set("k", "after"))))
	require.Equal(t, "after", spare.value("k"))
}

func TestRotatingClientPausesWhileAllServersFail(t *testing.T) {
	var dials atomic.Int64
	var addrs []string
	for range 2 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer l.Close()
		addrs = append(addrs, l.Addr().String())
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				dials.Add(1)
				_ = conn.Close()
			}
		}()
	}

	began := time.Now()
	c, err := newRotatingClient(addrs)
	require.NoError(t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	require.Error(t, c.Do(ctx, get("k")))

	dialed := dials.Load()
	rounds := 1 + int64(time.Since(began)/(250*time.Millisecond))
	require.LessOrEqual(t, dialed, 2*rounds+1)
}

func TestCommandsHaveNamesInMetrics(t *testing.T) {
	require.Equal(t, "mg", fdengine.NameOf(get("k")))
	require.Equal(t, "mn", fdengine.NameOf(noop{}))
}
