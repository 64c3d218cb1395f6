package redis

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

const secret = "hunter2-very-secret"

// formatEveryWay returns v as formatted by various fmt verbs, both slog handlers and json.Marshal.
func formatEveryWay(v any) string {
	var b bytes.Buffer
	slog.New(slog.NewTextHandler(&b, nil)).Info("text", "v", v, slog.Group("g", "v", v))
	slog.New(slog.NewJSONHandler(&b, nil)).Info("json", "v", v)
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d", "%t"} {
		fmt.Fprintf(&b, "\n"+verb, v)
		fmt.Fprintf(&b, "\n"+verb, []any{v, &v, map[string]any{"k": v}, struct{ V any }{v}})
	}
	if j, err := json.Marshal(v); err == nil {
		b.Write(j)
	}
	return b.String()
}

func requireNoSecret(t *testing.T, what, text string) {
	t.Helper()
	for _, form := range []string{secret, fmt.Sprintf("%x", secret), fmt.Sprint([]byte(secret)), secret[:len(secret)-4]} {
		if strings.Contains(text, form) {
			t.Fatalf("%s shows the password: %.300s", what, text)
		}
	}
}

// Package fmt prints unexported fields without calling their methods. If a Client stored its
// Options unchanged, logging the Client with %+v would reveal the password.
func TestFormattedValuesHideThePassword(t *testing.T) {
	o := Options{Addr: "h:1", Username: "u", Password: secret}
	c, err := New(o)
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for what, v := range map[string]any{
		// The Client itself is omitted, because fmt would read its fields without locking.
		"Options": o, "*Options": &o, "what a Client keeps": struct{ options Options }{c.options},
		"pool.Options": o.dialConfig().PoolOptions(), "pool.Options of lent ones": o.dedicatedPool(o.dialConfig()), "fdengine.Options": o.engine(nil), "Stats": c.Stats(),
		"pool.Dial": pool.Dial{Username: "u", Password: secret}, "*pool.Dial": &pool.Dial{Password: secret},
		"Cmd": NewCmd("AUTH", "u", secret), "Tx": NewTx(NewCmd("AUTH", secret)), "SET": Set("k", secret),
	} {
		requireNoSecret(t, what, formatEveryWay(v))
	}
	require.Contains(t, formatEveryWay(pool.Dial{Username: "u", Password: secret, Fence: []any{1, 2}}), "user u password *** fences 2")
	require.Contains(t, formatEveryWay(o), "user u password ***")
}

// The server's error reply to a failed login may quote all or part of the password.
func TestRefusedPasswordIsRedactedFromErrorsEventsAndLogs(t *testing.T) {
	for name, quote := range map[string]func(string) string{
		"whole":   func(s string) string { return "ERR what is " + s },
		"short":   func(s string) string { return "ERR with args beginning with: '" + s[:len(s)-4] + "'" },
		"code":    func(s string) string { return s + " is no code" },
		"twice":   func(s string) string { return "ERR " + s + s },
		"default": func(string) string { return "WRONGPASS invalid username-password pair or user is disabled." },
	} {
		for _, protocol := range []int{2, 3} {
			so := scripted.Options{OnHandshake: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if v := req.Verb(); v == "AUTH" || v == "HELLO" {
					return scripted.Refuse(quote(secret))
				}
				return scripted.Action{}
			}}
			var log lockedBuffer
			o := Options{Password: secret, Protocol: protocol, Engine: fdengine.Options{
				MaxOutage: time.Second, Logger: pool.NewLogger(slog.New(slog.NewJSONHandler(&log, nil))),
				Observer: observer(func(ev fdengine.Event) { fmt.Fprintf(&log, "%+v %v", ev, ev.Err) }),
			}}
			bubble(t, so, o, func(t *testing.T, r *rig) {
				for _, err := range []error{
					r.Do(context.Background(), Incr("n")), r.Blocking(context.Background(), NewCmd("BLPOP", "q", 1)), second(r.Lend(context.Background())),
				} {
					require.Error(t, err)
					for ; err != nil; err = errors.Unwrap(err) {
						requireNoSecret(t, name, formatEveryWay(err))
					}
				}
			})
			requireNoSecret(t, "log", log.text())
			require.NotEmpty(t, log.text())
		}
	}
}

type observer func(fdengine.Event)

func (f observer) Observe(ev fdengine.Event) { f(ev) }
