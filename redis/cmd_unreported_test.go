package redis

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// newerServer accepts every command and describes none. A TS.READ with options takes 10 s.
var newerServer = scripted.Options{Transactions: true, ClientAddrs: true, Script: func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
	switch req.Verb() {
	case "COMMAND":
		return scripted.Reply("*1\r\n$-1\r\n")
	case "TS.READ":
		if len(req.Args) > 3 {
			a.Delay = 10 * time.Second
		}
	}
	return a
}}

func TestUnreportedConflictsRunWithOneWarning(t *testing.T) {
	for command, advice := range map[string]string{"HIMPORT PREPARE users name": "Client.Lend", "TS.READ k $ BLOCK 0 1": "Client.Blocking", "TS.READ block $": ""} {
		for form, send := range map[string]func(*Client, *Cmd) error{
			"Do":      func(c *Client, cmd *Cmd) error { return c.Do(bg, cmd) },
			"DoBatch": func(c *Client, cmd *Cmd) error { return c.DoBatch(bg, []*Cmd{Ping(), cmd}, nil) },
			"Submit":  func(c *Client, cmd *Cmd) error { return submitAll(t, c, []*Cmd{cmd})[0] },
			"Fire":    (*Client).Fire,
		} {
			var log bytes.Buffer
			var o Options
			o.Engine.Logger, o.Engine.ReadTimeout = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil))), time.Hour
			bubble(t, newerServer, o, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				for range 3 {
					require.NoError(t, send(r.Client, split(command)), form)
				}
				synctest.Wait()
				require.Zero(t, r.Stats().Lent.Dials)
				if advice == "" {
					require.NotContains(t, log.String(), "TS.READ")
				} else {
					require.Equal(t, 1, strings.Count(log.String(), "command="+strings.Fields(command)[0]), "%s: %s", form, &log)
					require.Contains(t, log.String(), advice)
				}
			})
		}
	}
}

func TestBlockingTimeSeriesReadOutlastsReadTimeout(t *testing.T) {
	var log bytes.Buffer
	var o Options
	o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))
	bubble(t, newerServer, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Blocking(bg, split("TS.READ k $ BLOCK 0 1")))
		conn, err := r.Lend(bg)
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.Do(bg, split("TS.READ k $ BLOCK 9000 1")))
		requireMaybe(t, conn.Do(bg, split("TS.READ k $ BLOCK 50 1"))) // the server is overdue
		synctest.Wait()
		require.NotContains(t, log.String(), "TS.READ")
	})
}

func TestConnectionWithFieldsetsIsNotReused(t *testing.T) {
	prepare := func() *Cmd { return split("HIMPORT PREPARE users name") }
	onLent := func(send func(*Conn) error) func(*Client) error {
		return func(c *Client) error {
			conn, err := c.Lend(bg)
			if err != nil {
				return err
			}
			defer conn.Close()
			return send(conn)
		}
	}
	for form, send := range map[string]func(*Client) error{
		"Blocking":    func(c *Client) error { return c.Blocking(bg, prepare()) },
		"Do":          onLent(func(conn *Conn) error { return conn.Do(bg, prepare()) }),
		"transaction": onLent(func(conn *Conn) error { return conn.Do(bg, NewTx(Ping(), prepare())) }),
		"pipeline": onLent(func(conn *Conn) error {
			p := conn.Pipeline()
			p.Set("k", "v")
			p.Do("himport", "prepare", "users", "name")
			return p.Exec(bg)
		}),
	} {
		bubble(t, newerServer, Options{}, func(t *testing.T, r *rig) {
			require.NoError(t, send(r.Client), form)
			require.Zero(t, r.Stats().Lent.Open, form)
		})
	}
}
