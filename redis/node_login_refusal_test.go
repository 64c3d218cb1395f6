package redis

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Azure puts ERR before the code of a refused login.
func TestPrefixedRefusalFetchesAToken(t *testing.T) {
	so := scripted.Options{OnHandshake: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if strings.Contains(strings.Join(req.Args, " "), "token1") {
			return scripted.Refuse("ERR WRONGPASS invalid username-password pair")
		}
		return scripted.Action{}
	}}
	var calls atomic.Int32
	bubble(t, so, Options{Login: func(context.Context) (Login, error) {
		return Login{Password: fmt.Sprint("token", calls.Add(1))}, nil
	}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		require.Zero(t, r.Stats().Handshake.Downgrades)
	})
}

// A failure to check a login is no sign of a server without HELLO.
func TestFailedLoginCheckKeepsRESP3(t *testing.T) {
	for refusal, conns := range map[string]int{
		"ERR (ERR_IAM_EXHAUSTED) quota exceeded": 2, // the next login comes after a backoff
		"ERR (ERR_IAM_OTHER) backend error":      2,
		"ERR the directory is down":              1,
	} {
		var refused atomic.Bool
		so := scripted.Options{OnHandshake: func(*scripted.ServerConn, scripted.Request) scripted.Action {
			if !refused.Swap(true) {
				return scripted.Refuse(refusal)
			}
			return scripted.Action{}
		}}
		bubble(t, so, Options{Password: "token"}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			require.Zero(t, r.Stats().Handshake.Downgrades, refusal)
			require.Equal(t, conns, r.server.Conns(), refusal)
		})
	}
}

// A handshake that fails after the login is no reason to fetch a token, or to return to an old one.
func TestRefusedSelectIsNoRefusedLogin(t *testing.T) {
	for _, refusal := range []string{"ERR DB index is out of range", "NOPERM this user has no permissions to run the 'select' command"} {
		var calls, retired atomic.Int32
		so := scripted.Options{OnHandshake: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			words := strings.Join(req.Args, " ")
			if strings.Contains(words, "token1") {
				retired.Add(1)
			}
			if strings.HasSuffix(words, "99") {
				return scripted.Refuse(refusal)
			}
			return scripted.Action{}
		}}
		bubble(t, so, Options{DB: 99, Login: func(context.Context) (Login, error) {
			if calls.Add(1) == 1 {
				return Login{Password: "token1", RenewAt: time.Now().Add(time.Second)}, nil
			}
			return Login{Password: "token2"}, nil
		}}, func(t *testing.T, r *rig) {
			time.Sleep(time.Minute)
			retired.Store(0)
			for range 5 {
				require.ErrorContains(t, r.Ping(bg), refusal)
			}
			require.Zero(t, retired.Load())
			require.EqualValues(t, 2, calls.Load())
		})
	}
}

// After a refusal, Open dials again only with a token that the server has not refused.
func TestOpenRetriesOnlyWithAnotherLogin(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		tokens   []string // the last one repeats
		opens    bool
		refusals int
	}{
		{[]string{"bad", "good"}, true, 1},
		{[]string{"bad"}, false, 1},
		{[]string{"bad", "worse", "worst"}, false, 2},
	} {
		s := testserver.StartRedis(t, testserver.RedisOptions{})
		s.Text("ACL", "SETUSER", "app", "on", ">good", "+@all")
		var calls atomic.Int32
		o := Options{Addr: s.Addr(), Login: func(context.Context) (Login, error) {
			return Login{Username: "app", Password: tc.tokens[min(int(calls.Add(1)), len(tc.tokens))-1]}, nil
		}}
		o.Engine.MaxOutage = time.Minute
		c, err := Open(t.Context(), o)
		if tc.opens {
			require.NoError(t, err)
			c.Close()
		} else {
			require.ErrorContains(t, err, "WRONGPASS")
		}
		require.Contains(t, s.Text("INFO", "errorstats"), fmt.Sprint("WRONGPASS:count=", tc.refusals), tc.tokens)
	}
}
