package vconn

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// pipelined writes commands in pieces, each of which may be answered before the next is written,
// and then reads all replies.
func (c *client) pipelined(commands []string, pieceSize func() int) error {
	require.NoError(c.t, c.conn.SetDeadline(time.Now().Add(3*time.Second)))
	var data []byte
	for _, words := range commands {
		data = append(data, request(words)...)
	}
	for len(data) > 0 {
		n, err := c.conn.Write(data[:min(pieceSize(), len(data))])
		if err != nil {
			return err
		}
		data = data[n:]
		synctest.Wait()
	}
	for range commands {
		if _, err := c.read(); err != nil {
			return err
		}
	}
	return nil
}

// A library that resends its pipeline after each retryable error never runs a push twice.
func TestResentPipelineRunsAPushOnce(t *testing.T) {
	faults := []scripted.Action{scripted.Delay(7 * time.Second), scripted.Stall(), scripted.DropBefore(), scripted.DropAfter(), scripted.HalfReply()}
	for seed := range uint64(tally.Count(30, 200)) {
		rng := rand.New(rand.NewPCG(seed, 0))
		commands := make([]string, 2+rng.IntN(20))
		for i := range commands {
			commands[i] = fmt.Sprintf("SET k%d v", i)
		}
		if rng.IntN(3) == 0 {
			commands[0] = "WATCH k0" // moves the pipeline to a dedicated connection
		}
		push := rng.IntN(len(commands))
		commands[push] = fmt.Sprintf("RPUSH k%d v", push)
		d := &Dialer{ErrorReplies: rng.IntN(4) == 0}
		script := first(fmt.Sprint("k", rng.IntN(len(commands))), faults[rng.IntN(len(faults))])
		bubble(t, script, d, func(t *testing.T, s *scripted.Server, c *client) {
			c.ask("SET earlier v")
			for range 4 {
				err := c.pipelined(commands, func() int { return 1 + rng.IntN(150) })
				require.NoError(t, c.conn.Close())
				if !libraryWouldResend(err) {
					break
				}
				c = dial(t, d, "server")
			}
			time.Sleep(time.Minute)
			require.LessOrEqual(t, s.Executions(fmt.Sprint("k", push)), 1, "seed %d", seed)
		})
	}
}

func TestOnlyARepeatablePipelineIsRetryable(t *testing.T) {
	for commands, want := range map[[3]string]error{
		{"GET a", "GET b", "GET slow"}:     os.ErrDeadlineExceeded,
		{"SET a 1", "SET b 1", "GET slow"}: fdengine.ErrMaybeExecuted,
		{"GET a", "SET a 1", "GET slow"}:   fdengine.ErrMaybeExecuted,
		{"INCR a", "GET b", "GET slow"}:    fdengine.ErrMaybeExecuted,
	} {
		bubble(t, first("slow", scripted.Stall()), new(Dialer), func(t *testing.T, _ *scripted.Server, c *client) {
			c.ask("INCR earlier")
			require.Equal(t, os.ErrDeadlineExceeded, c.readWithin(time.Second), "a finished pipeline does not count")
			require.ErrorIs(t, c.pipelined(commands[:], func() int { return 10 }), want, commands)
		})
	}
}

func TestCloseAmidAPipelineIsNotRetryable(t *testing.T) {
	for command, want := range map[string]error{"GET a": io.EOF, "INCR a": fdengine.ErrMaybeExecuted} {
		for _, end := range []func(*Conn){(*Conn).Drain, func(*Conn) { time.Sleep(time.Hour) }} {
			bubble(t, first("", scripted.Action{}), &Dialer{IdleTimeout: time.Minute}, func(t *testing.T, _ *scripted.Server, c *client) {
				c.send(command)
				end(c.conn.(*Conn))
				synctest.Wait()
				_, err := c.conn.Write(request("GET b"))
				require.ErrorIs(t, err, want)
			})
		}
	}
}
