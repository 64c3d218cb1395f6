package hostile

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// judge compares the outcomes of the calls with the requests that the server received. Its checks
// hold for any number of cuts.
func judge(t *testing.T, s *cutResult) {
	runs := map[string]int{} // executions by call name, over all connections
	for _, c := range s.conns {
		for _, name := range s.completeRequests(t, c) {
			runs[name]++
		}
	}
	broken := false
	for _, c := range s.all() {
		n := runs[c.name]
		require.Equal(t, 1, c.times, "%v: %s settled", s.plan, c.name)
		switch {
		case c.replay && c.role != canceled:
			require.LessOrEqual(t, n, budget+1, "%v: %s", s.plan, c.name)
		default:
			require.LessOrEqual(t, n, 1, "%v: %s", s.plan, c.name)
		}
		if c.err == nil {
			require.NoError(t, c.own(), "%v: %s", s.plan, c.name)
			require.Positive(t, n, "%v: %s was answered", s.plan, c.name)
			continue
		}
		fate := fdengine.FateOf(c.err)
		require.NotEqual(t, carry.Answered, fate, "%v: %s: %v", s.plan, c.name, c.err)
		require.Equal(t, fate == carry.NotSent, errors.Is(c.err, fdengine.ErrNotSent), "%v: %s: %v", s.plan, c.name, c.err)
		require.Equal(t, fate == carry.MaybeExecuted, errors.Is(c.err, fdengine.ErrMaybeExecuted), "%v: %s: %v", s.plan, c.name, c.err)
		if fate == carry.NotSent {
			require.Zero(t, n, "%v: %s: %v", s.plan, c.name, c.err)
		}
		broken = broken || c.role == streams
	}
	require.NoError(t, s.after.err, "%v: another caller's command afterwards", s.plan)
	if broken {
		require.ErrorIs(t, s.next.err, fdengine.ErrStreamBroken, "%v", s.plan)
		require.Zero(t, runs[s.next.name], "%v: sent behind a gap of its Stream", s.plan)
	} else {
		require.NoError(t, s.next.err, "%v", s.plan)
	}
	require.Equal(t, s.stats.Accepted, s.stats.Settled, "%v", s.plan)
	require.Equal(t, s.stats.Settled, s.stats.Answered+s.stats.NotSent+s.stats.Maybe, "%v", s.plan)
	require.Zero(t, s.stats.QueueCommands+s.stats.QueueBytes+s.stats.InFlightCommands+s.stats.InFlightBytes, "%v", s.plan)
	require.Zero(t, s.stats.Panics, "%v", s.plan)
	require.Zero(t, s.open, "%v: connections left open", s.plan)
}

// completeRequests parses the bytes that a connection received: a handshake, complete requests in submission
// order, and possibly a partial request. It returns the names of the complete requests, and checks
// that the server executed exactly those.
func (s *cutResult) completeRequests(t *testing.T, c *conn) (names []string) {
	if c.hello < 0 {
		require.Empty(t, c.ran, "%v: before the handshake was over", s.plan)
		return nil
	}
	var tokens []string
	left := s.all()
	for rest := c.got[c.hello:]; len(rest) > 0; {
		i := slices.IndexFunc(left, func(c *call) bool {
			n := min(len(rest), len(c.enc))
			return bytes.Equal(rest[:n], c.enc[:n])
		})
		if i < 0 && c.index > 0 && len(tokens) == 0 {
			break // still the handshake, which takes two steps after a failed attempt
		}
		require.GreaterOrEqual(t, i, 0, "%v: connection %d received %q, which is no record that may come here", s.plan, c.index, rest)
		r := left[i]
		left = left[i+1:]
		if len(rest) < len(r.enc) {
			break
		}
		rest = rest[len(r.enc):]
		names, tokens = append(names, r.name), append(tokens, r.tokens...)
	}
	if c.killed.Load() && len(c.ran) < len(tokens) { // CLIENT KILL kept the remaining requests from running
		tokens = append([]string(nil), tokens[:len(c.ran)]...)
	}
	require.Equal(t, tokens, c.ran, "%v: connection %d", s.plan, c.index)
	return names
}

// judgeExactly checks that each command of a run with a single cut has the only outcome that the
// cut allows.
func judgeExactly(t *testing.T, s *cutResult, z sizes) {
	judge(t, s)
	require.Greater(t, len(s.conns), 1, "%v: the cut ended no connection", s.plan)
	reached := s.completeRequests(t, s.conns[0])
	end, answered := 0, z.helloBack
	if s.side == requests && !s.how.Drop && !s.inexactWrite {
		require.Equal(t, s.at, len(s.conns[0].got)-s.conns[0].hello, "%v: what was accepted was not received", s.plan)
	}
	for i, c := range s.five {
		end += len(c.enc)
		answered += z.replies[i]
		var left, done bool
		switch s.side {
		case setup:
		case requests:
			left = s.flowing && (end <= s.at || s.inexactWrite && s.at < z.requests)
		case responses:
			left, done = s.at > z.helloBack, int64(answered) <= s.taken
		}
		runs := 0
		if slices.Contains(reached, c.name) {
			runs = 1
		}
		if left && !s.how.Drop && !s.inexactWrite {
			require.Equal(t, 1, runs, "%v: %s", s.plan, c.name)
		}
		for _, later := range s.conns[1:] {
			if slices.Contains(s.completeRequests(t, later), c.name) {
				runs++
			}
		}
		switch {
		case c.role == canceled:
			require.ErrorIs(t, c.err, context.Canceled, "%v", s.plan)
			if s.flowing && (s.side == requests || s.side == responses && s.at > z.helloBack) {
				require.ErrorIs(t, c.err, fdengine.ErrMaybeExecuted, "%v: it was on the wire", s.plan)
			}
			require.False(t, s.flowing && onLater(t, s, c.name), "%v: a ghost was sent again", s.plan)
		case done || !left:
			require.NoError(t, c.err, "%v: %s", s.plan, c.name)
			require.Equal(t, 1, runs, "%v: %s", s.plan, c.name)
		case c.replay:
			require.NoError(t, c.err, "%v: %s", s.plan, c.name)
			require.True(t, onLater(t, s, c.name), "%v: %s was sent again", s.plan, c.name)
		default:
			require.ErrorIs(t, c.err, fdengine.ErrMaybeExecuted, "%v: %s", s.plan, c.name)
			require.False(t, onLater(t, s, c.name), "%v: %s was sent again", s.plan, c.name)
		}
	}
}

func onLater(t *testing.T, s *cutResult, name string) bool {
	return slices.ContainsFunc(s.conns[1:], func(c *conn) bool { return slices.Contains(s.completeRequests(t, c), name) })
}
