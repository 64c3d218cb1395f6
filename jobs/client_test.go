package jobs_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestClientJobLifecycle(t *testing.T) {
	t.Parallel()
	s := start(t, server.Options{Secret: "open sesame"})
	c := connect(t, jobs.Options{Addrs: []string{s.Addr()}, Secret: "open sesame"})
	ctx := t.Context()
	mail := wire.Job{ID: "a", Queue: "mail", Payload: []byte("hello"), Priority: 3, Tries: 1}
	made, err := c.Submit(ctx, mail)
	require.NoError(t, err)
	require.False(t, made.Known)
	again, err := c.Submit(ctx, mail)
	require.NoError(t, err)
	require.True(t, again.Known)
	require.Equal(t, made.Index, again.Index)
	mail.Payload = []byte("bye")
	_, err = c.Submit(ctx, mail)
	require.ErrorIs(t, err, wire.Conflict)
	require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
	mail.Priority = 5000
	_, err = c.Submit(ctx, mail)
	require.ErrorContains(t, err, "priority is 5000")
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	_, err = c.Submit(ctx, wire.Job{Queue: "mail"})
	require.NoError(t, err, "an id is made up")

	j, err := c.Get(ctx, "a")
	require.NoError(t, err)
	require.Equal(t, "hello", string(j.Payload))
	none, err := c.Get(ctx, "nobody")
	require.NoError(t, err)
	require.Nil(t, none)

	got, err := c.Lease(ctx, wire.Lease{Queue: "mail", Count: 1, For: time.Minute})
	require.NoError(t, err)
	require.Equal(t, "a", got[0].ID, "by its priority")
	require.NoError(t, c.Renew(ctx, &got[0], time.Minute))
	require.NoError(t, c.Fail(ctx, &got[0], []byte("no")))
	require.ErrorIs(t, c.Done(ctx, &got[0], nil), wire.Stale)
	require.NoError(t, c.Retry(ctx, "a"))
	require.NoError(t, c.Cancel(ctx, "a"))
	require.ErrorIs(t, c.Cancel(ctx, "nobody"), wire.NoJob)

	n := 0
	for j, err := range c.All(ctx, wire.List{Queue: "mail", Count: 1}) {
		require.NoError(t, err)
		require.Equal(t, "mail", j.Queue)
		n++
	}
	require.Equal(t, 2, n)
}

func TestWrongSecretAndInvalidOptionsFailImmediately(t *testing.T) {
	t.Parallel()
	s := start(t, server.Options{Secret: "open sesame"})
	c := connect(t, jobs.Options{Addrs: []string{s.Addr()}, Secret: "open, please"})
	_, err := c.Get(t.Context(), "a")
	require.ErrorContains(t, err, "the secret is wrong")
	_, err = jobs.New(jobs.Options{Addrs: []string{"a:b:c:1,", "x:99999"}, Member: &wire.Member{}})
	require.ErrorContains(t, err, "x:99999")
	require.ErrorContains(t, err, "name of 0 bytes")
}

func TestCommandsReportClusterNotReadyUntilLeaderIsElected(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 3)
	start(t, server.Options{Addr: addrs[0], Peers: addrs})
	c := connect(t, jobs.Options{Addrs: addrs})
	var err error // includes ErrClusterNotReady once the node has had time to reply
	for wait := 250 * time.Millisecond; wait < 20*time.Second && !errors.Is(err, cluster.ErrClusterNotReady); wait *= 2 {
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		_, err = c.List(ctx, wire.List{})
		cancel()
	}
	require.ErrorIs(t, err, cluster.ErrClusterNotReady)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
	fast := connect(t, jobs.Options{Addrs: addrs, FailFast: true})
	_, err = fast.Submit(t.Context(), wire.Job{Queue: "q"})
	require.ErrorIs(t, err, cluster.ErrClusterNotReady)

	for _, addr := range addrs[1:] {
		start(t, server.Options{Addr: addr, Peers: addrs})
	}
	_, err = c.List(t.Context(), wire.List{})
	require.NoError(t, err)
}

func TestLeaderShutdownIsTransparentToCallers(t *testing.T) {
	t.Parallel()
	nodes, addrs := testnode.StartCluster(t, 3)
	events := make(chan wire.Event, 10_000)
	c := connect(t, jobs.Options{
		Addrs: addrs, Member: &wire.Member{Name: "idle", Ends: []string{"q"}}, OnEvent: func(e wire.Event) { events <- e },
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	before, err := c.Stats(ctx)
	require.NoError(t, err)
	require.Equal(t, wire.Gap, (<-events).Kind)
	closed := make(chan error, 1)
	all := tally.Count(1500, 5000) // more than one page
	n := 0
	for s, err := range c.SubmitAll(ctx, func(yield func(wire.Job) bool) {
		for i := range all {
			if i == all/2 {
				for j, addr := range addrs {
					if addr == before.Node {
						go func() { closed <- nodes[j].Close() }()
					}
				}
			}
			if !yield(wire.Job{ID: fmt.Sprint(i), Queue: "q"}) {
				return
			}
		}
	}) {
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(n), s.ID)
		n++
	}
	require.Equal(t, all, n)
	require.NoError(t, <-closed)
	require.Equal(t, wire.Gap, (<-events).Kind, "what happened meanwhile was not told")

	n = 0
	for _, err := range c.All(ctx, wire.List{Queue: "q", Count: wire.MaxCount}) {
		require.NoError(t, err)
		n++
	}
	require.Equal(t, all, n, "each exists once")
	after, err := c.Stats(ctx)
	require.NoError(t, err)
	require.NotEqual(t, before.Node, after.Node)
	require.Len(t, after.Members, 1, "it joined again")
	require.NoError(t, c.Cancel(ctx, "7"))
	for e := range events {
		if e.Kind == wire.End {
			require.Equal(t, wire.Event{Kind: wire.End, Queue: "q", ID: "7", State: wire.Canceled}, e)
			return
		}
	}
}
