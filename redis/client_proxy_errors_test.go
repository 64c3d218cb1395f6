package redis

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// These tests put each of fdproxy's codes at each place that reads them. The value is the code's fate.
var proxyCodes = map[string]fdengine.Fate{"UNCERTAIN": fdengine.MaybeExecuted, "UNAVAILABLE": fdengine.Answered}

// codeAt runs test for each code. Once armed, the next request that begins with the word gets that code.
func codeAt(t *testing.T, s *testserver.Redis, word string, test func(t *testing.T, o Options, code string, arm func())) {
	for code := range proxyCodes {
		var armed, afterMulti atomic.Bool
		hook := func(r interpose.Request) string {
			testsMulti := afterMulti.Swap(r.Words[0] == "MULTI") && r.Words[0] == "EXEC"
			if r.Words[0] != word || testsMulti || !armed.Swap(false) {
				return r.Run()
			}
			if word == "EXEC" { // fdproxy leaves no transaction open
				r.Run()
			}
			return "-" + code + " the server is gone\r\n"
		}

		onFakeClock(t, s, hook, func(t *testing.T, o Options) {
			test(t, o, code, func() { armed.Store(true) })
			require.False(t, armed.Load(), "no %s was sent", word)
		})
	}
}

func TestCallsReportTheFateOfAProxyError(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	lent := func(cmd func() fdengine.Command) func(*Client) error {
		return func(c *Client) error {
			conn, err := c.Lend(bg)
			if err != nil {
				return err
			}
			defer conn.Close()
			return conn.Do(bg, cmd())
		}
	}

	for name, row := range map[string]struct {
		word string
		call func(c *Client) error
	}{
		"Do":       {"INCR", func(c *Client) error { return c.Do(bg, Incr("n")) }},
		"typed":    {"INCR", func(c *Client) error { return second(c.Incr(bg, "n")) }},
		"script":   {"EVAL", func(c *Client) error { return c.Do(bg, NewScript("return 1").Eval(nil)) }},
		"Blocking": {"BLPOP", func(c *Client) error { return c.Blocking(bg, split("BLPOP q 1")) }},
		"Tx":       {"EXEC", func(c *Client) error { return c.Do(bg, NewTx(Incr("n"))) }},
		"lent":     {"INCR", lent(func() fdengine.Command { return Incr("n") })},
		"lent Tx":  {"EXEC", lent(func() fdengine.Command { return NewTx(Incr("n")) })},
		"pipeline": {"INCR", func(c *Client) error {
			p := c.Pipeline()
			result := p.Incr("n")
			_ = p.Exec(bg)
			return result.Err()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			codeAt(t, s, row.word, func(t *testing.T, o Options, code string, arm func()) {
				c := openOnFakeClock(t, o)
				arm()
				err := row.call(c)
				require.Equal(t, code, codeOf(err), "%v", err)
				requireFate(t, proxyCodes[code], err)
			})
		})
	}
}

// After a script, a PING shows that all invalidations have arrived. A code does not.
func TestCacheSyncFailsAtAProxyError(t *testing.T) {
	t.Parallel()
	codeAt(t, standaloneServer(t), "PING", func(t *testing.T, o Options, code string, arm func()) {
		o.CacheBytes = 1 << 20
		c := openOnFakeClock(t, o)
		require.NoError(t, c.Set(bg, "k", "v"))
		require.NoError(t, c.Cached(time.Hour).Do(bg, Get("k")))
		require.NoError(t, c.Do(bg, NewScript("return 1").Eval(nil)))

		arm()
		require.Equal(t, code, codeOf(c.Cached(time.Hour).Do(bg, Get("k"))))
		require.Zero(t, c.Stats().Cache.Hits)
	})
}

func TestScanReturnsProxyError(t *testing.T) {
	t.Parallel()
	codeAt(t, standaloneServer(t), "INFO", func(t *testing.T, o Options, code string, arm func()) {
		c := openOnFakeClock(t, o)
		require.NoError(t, c.Set(bg, "k", "v"))

		arm()
		var last error
		for _, err := range Typed(c.backend.primaryOf(nil).engine).ScanIter(bg, ScanArgs{Match: "*"}) {
			last = err
		}
		require.Equal(t, code, codeOf(last))
	})
}

func TestParkingCheckReturnsProxyError(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	for _, word := range strings.Fields("EVAL ZRANGEBYSCORE ZREM ZADD XPENDING XCLAIM XACK") {
		codeAt(t, s, word, func(t *testing.T, o Options, code string, arm func()) {
			q := &workerQueue{options: parkingWorker(openOnFakeClock(t, o), finishJob)}
			arm()
			require.Equal(t, code, codeOf(q.checkParkingRights(bg)), word)
		})
	}
}

// A code at any step of the handshake fails that connection. The next one takes the same steps.
func TestHandshakeRedialsAfterProxyError(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	s.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")

	// handshake returns the steps of the connection that served a command.
	handshake := func(protocol, failing int, code string) (served []string) {
		var mu sync.Mutex
		steps := map[int][]string{}
		hook := func(r interpose.Request) string {
			mu.Lock()
			defer mu.Unlock()
			if r.Words[0] == "DBSIZE" {
				served = steps[r.Conn]
				assert.False(t, failing > 0 && r.Conn == 0, "%s at step %d of %v", code, failing, steps)
				return r.Run()
			}

			if words := strings.Join(r.Words, " "); !strings.HasPrefix(words, "CLIENT KILL") {
				steps[r.Conn] = append(steps[r.Conn], words)
			}
			if r.Conn == 0 && len(steps[0]) == failing {
				return "-" + code + " the server is gone\r\n"
			}
			return r.Run()
		}

		onFakeClock(t, s, hook, func(t *testing.T, o Options) {
			o.Username, o.Password = "app", "secret"
			o.Protocol, o.DB = protocol, 1
			require.NoError(t, openOnFakeClock(t, o).Do(bg, NewCmd("DBSIZE")))
		})
		return served
	}

	for _, protocol := range []int{2, 3} {
		want := handshake(protocol, 0, "")
		require.NotEmpty(t, want)
		for code := range proxyCodes {
			for i, step := range want {
				require.Equal(t, want, handshake(protocol, i+1, code), "%s at %s", code, step)
			}
		}
	}
}

func TestOnlyTheProxysOwnErrorIsAnInterruptedScan(t *testing.T) {
	require.ErrorIs(t, &ServerError{Code: "ERR", Message: proxycode.ScanInterrupted}, ErrScanInterrupted)
	require.NotErrorIs(t, &ServerError{Code: "APP", Message: proxycode.ScanInterrupted}, ErrScanInterrupted)
	require.NotErrorIs(t, &ServerError{Code: "ERR", Message: "invalid cursor"}, ErrScanInterrupted)
}
