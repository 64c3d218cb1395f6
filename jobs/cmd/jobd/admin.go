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
	addrs  []string // addresses from --to
	// advertised maps the other addresses that nodes gave for their leader to the cluster of those
	// nodes. Behind a tunnel, such an address may lead nowhere, or to another cluster.
	advertised map[string]string
}

func newAdmin(to string, s std) (*admin, error) {
	warnOfUnfinished(to, s)
	o, err := clientOptions(to, s)
	addrs, _ := cluster.ParseAddrs(o.Addrs, defaultPort)
	return &admin{peer.Client{Dial: peer.Dialer(o.TLS), Secret: o.Secret}, addrs, map[string]string{}}, err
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

// surveyTimeout is how long a node may take to say who it is.
const surveyTimeout = 2 * time.Second

// findings are the result of a survey.
type findings struct {
	answers map[string]peer.Info // by the address that was dialed
	silent  error                // why the other addresses did not answer
	leader  string               // the address at which the leader answered, or ""
}

// survey queries all known nodes. If none of them leads, it follows the address that they advertise
// for their leader, but only to a node of their cluster.
func (a *admin) survey(ctx context.Context) (f findings, err error) {
	addrs := slices.AppendSeq(slices.Clone(a.addrs), maps.Keys(a.advertised))
	f.answers, f.silent = a.client.Survey(ctx, addrs, surveyTimeout)
	for addr, cluster := range a.advertised {
		if f.answers[addr].Cluster != cluster {
			delete(f.answers, addr)
		}
	}
	if len(f.answers) == 0 {
		if errors.Is(f.silent, io.EOF) {
			return f, fmt.Errorf("no node answers: %w\nIf the nodes use TLS, write jobds://", f.silent)
		}
		return f, fmt.Errorf("no node answers: %w", f.silent)
	}
	if f.leader, err = f.findLeader(); err != nil || f.leader != "" {
		return f, err
	}
	for _, addr := range f.withLeader() {
		if i := f.answers[addr]; !slices.Contains(addrs, i.Leader) {
			a.advertised[i.Leader] = i.Cluster
			return a.survey(ctx)
		}
	}
	return f, nil
}

// withLeader returns the addresses of the nodes that know of a leader, sorted.
func (f findings) withLeader() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f.answers)), func(addr string) bool { return f.answers[addr].Leader == "" })
}

// findLeader returns the address at which the leader answered, or "".
func (f findings) findLeader() (leader string, err error) {
	addrs := f.withLeader()
	for _, addr := range addrs {
		switch i := f.answers[addr]; {
		case i.Cluster != f.answers[addrs[0]].Cluster:
			return "", fmt.Errorf("%s and %s have different leaders: --to names two clusters", addrs[0], addr)
		case i.Leader != i.Addr:
		case leader != "" && f.answers[leader].Node != i.Node:
			return "", fmt.Errorf("both %s and %s claim to lead", leader, addr)
		default:
			leader = addr
		}
	}
	return leader, nil
}

// outOfReach returns an error if a node knows of a leader that the survey has not found.
func (f findings) outOfReach() error {
	followers := f.withLeader()
	if f.leader != "" || len(followers) == 0 {
		return nil
	}
	return peer.LeaderOutOfReach(followers[0], f.answers[followers[0]].Leader, f.silent)
}

// members returns the cluster's membership as the leader sees it, and the address at which the
// leader answered. Without a leader it returns another node's view together with an error.
func (a *admin) members(ctx context.Context) (view peer.View, leader string, err error) {
	f, err := a.survey(ctx)
	if err != nil {
		return view, "", err
	}
	err = errors.New("the nodes that answer have no cluster yet")
	for _, addr := range append([]string{f.leader}, slices.Sorted(maps.Keys(f.answers))...) {
		if i := f.answers[addr]; i.Last > 0 {
			if view, err = a.client.Members(ctx, addr); err == nil {
				break
			}
		}
	}
	switch {
	case err != nil:
	case view.Leader != "" && f.outOfReach() != nil:
		err = fmt.Errorf("no reachable leader: %w", f.outOfReach())
	case f.leader == "" || view.Leader == "":
		err = fmt.Errorf("%s sees no reachable leader. %s", view.From, view.Advice())
	}
	return view, f.leader, err
}
