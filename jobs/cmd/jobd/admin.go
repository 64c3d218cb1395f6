package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// leaderWait is how long an administrative command waits for a leader.
const leaderWait = 15 * time.Second

// admin is the client through which administrative commands reach a running cluster.
type admin struct {
	client peer.Client
	addrs  []string // addresses from --to, plus leaders discovered later
}

func newAdmin(to string, s std) (*admin, error) {
	o, err := clientOptions(to, s)
	addrs, _ := cluster.ParseAddrs(o.Addrs, defaultPort)
	return &admin{peer.Client{Dial: peer.Dialer(o.TLS), Secret: o.Secret}, addrs}, err
}

// permanent wraps an error that a new leader would not fix, so that untilLeader does not retry.
type permanent struct{ error }

// untilLeader retries step for up to wait, so that it outlasts an election. It stops early on
// success or a permanent error. step must be idempotent.
func untilLeader(ctx context.Context, wait time.Duration, step func() error) error {
	for end := time.Now().Add(wait); ; time.Sleep(200 * time.Millisecond) {
		err := step()
		_, final := errors.AsType[permanent](err)
		if r, ok := errors.AsType[*wire.Refusal](err); ok {
			final = !r.Word.NotHere() && r.Word != wire.Uncertain
		}
		if err == nil || final || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}

// survey queries all known nodes. It returns their answers by address, and the leader's address, or
// "" if no leader answered.
func (a *admin) survey(ctx context.Context) (answers map[string]peer.Info, leader string, err error) {
	answers, err = a.client.Survey(ctx, a.addrs, 2*time.Second)
	if len(answers) == 0 {
		if errors.Is(err, io.EOF) {
			err = fmt.Errorf("%w\nIf the nodes use TLS, write jobds://", err)
		}
		return nil, "", fmt.Errorf("no node answers: %w", err)
	}
	for addr, i := range answers {
		switch {
		case i.Leader != "" && !slices.Contains(a.addrs, i.Leader):
			a.addrs = append(a.addrs, i.Leader)
			return a.survey(ctx)
		case i.Leader == addr && leader != "":
			return nil, "", fmt.Errorf("both %s and %s claim to lead: --to may name two clusters", leader, addr)
		case i.Leader == addr:
			leader = addr
		}
	}
	return answers, leader, nil
}

// members returns the cluster's membership as the leader sees it. Without a leader it returns
// another node's view together with an error.
func (a *admin) members(ctx context.Context) (view peer.View, err error) {
	answers, leader, err := a.survey(ctx)
	if err != nil {
		return view, err
	}
	err = errors.New("the nodes that answer have no cluster yet, or need an upgrade for this command")
	for _, addr := range append([]string{leader}, slices.Sorted(maps.Keys(answers))...) {
		if i := answers[addr]; i.Version >= 2 && i.Last > 0 {
			if view, err = a.client.Members(ctx, addr); err == nil {
				break
			}
		}
	}
	if err == nil && (leader == "" || view.Leader == "") {
		err = fmt.Errorf("%s sees no reachable leader. %s", view.From, view.Advice())
	}
	return view, err
}
