package redis

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/defaults"
)

var errReadsRefused = &ServerError{Code: "READONLY"}

// refusingReads is the client of an empty stream. It answers XPENDING, and refuses reads until a time.
type refusingReads struct {
	until    time.Time
	refusals int
}

func (r *refusingReads) Do(_ context.Context, cmd fdengine.Command) error {
	reply := "*0\r\n"
	if summary := cmd.(*Cmd).args.Count() == 3; summary {
		reply = "*4\r\n:0\r\n$-1\r\n$-1\r\n*-1\r\n"
	}
	return cmd.DecodeReply(fdengine.Reply{Frame: []byte(reply)})
}

func (r *refusingReads) Blocking(_ context.Context, cmd *Cmd) error {
	if time.Now().Before(r.until) {
		r.refusals++
		return errReadsRefused
	}
	time.Sleep(time.Second)
	return cmd.DecodeReply(fdengine.Reply{Frame: []byte("*-1\r\n")})
}

func TestConsumerOutageClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = defaults.MaxOutage
		server := new(refusingReads)
		c := consume(t, server, "me", nil)
		reserve := func(refusedFor, timeout time.Duration, want error) time.Duration {
			t.Helper()
			began := time.Now()
			server.until = began.Add(refusedFor)
			ctx, cancel := context.WithTimeout(bg, timeout)
			defer cancel()
			require.ErrorIs(t, second(c.Reserve(ctx)), want)
			return time.Since(began)
		}
		require.Equal(t, limit, reserve(time.Hour, time.Hour, fdengine.ErrUnavailable))
		require.Less(t, server.refusals, 70)
		require.Equal(t, 500*time.Millisecond, reserve(time.Hour, time.Hour, fdengine.ErrUnavailable), "one more attempt, after the backoff")
		reserve(time.Hour, time.Millisecond, errReadsRefused) // a deadline during the backoff keeps the cause

		reserve(0, time.Second, context.DeadlineExceeded)
		require.Equal(t, limit, reserve(time.Hour, time.Hour, fdengine.ErrUnavailable), "an empty read resets the clock")

		time.Sleep(2 * limit)
		reserve(time.Hour, limit/3, context.DeadlineExceeded)
		require.Equal(t, limit-limit/3, reserve(time.Hour, time.Hour, fdengine.ErrUnavailable), "a long pause resets it, and a new call does not")
	})
}
