package redis

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Open makes the Client for whatever o leads to: it asks the first of the servers that answers whether it
// is a node of a cluster, then that is NewCluster, else New. For programs whose users say where to
// connect. It waits for an answer as a first command would: until ctx ends, or for Engine.MaxOutage,
// which is 5 s here by default. The error tells why the last server asked did not answer.
func Open(ctx context.Context, o Options) (*Client, error) {
	if err := o.Validate(); err != nil || o.MasterName != "" {
		return New(o)
	}
	addrs := []string{o.Addr}
	if o.Addr == "" {
		addrs, _ = cluster.ParseAddrs(o.Addrs, 6379)
	}
	most := o.outage()
	if o.Engine.MaxOutage == 0 {
		most = 5 * time.Second
	}
	limited, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	answer := o.askModes(limited, addrs, min(250*time.Millisecond, most/time.Duration(2*len(addrs))))
	switch {
	case answer.addr == "":
		last := cmp.Or(answer.err, fmt.Errorf("nothing was heard from the server for %v", most))
		if ctx.Err() != nil {
			return nil, unavailable(ended(ctx, carry.NotSent), last)
		}
		return nil, notSent(fdengine.ErrUnavailable, last)
	case answer.mode == "sentinel":
		return nil, fmt.Errorf("redis: %s is a Sentinel: set MasterName, in a URL master_name, to the name of what it watches", answer.addr)
	case answer.mode != "cluster":
		return New(o)
	}
	if o.DB != 0 { // only some clusters have other databases
		if _, err := o.askSlots(limited, answer.addr); pool.IsPermanent(err) {
			return nil, notSent(fdengine.ErrUnavailable, err)
		}
	}
	return NewCluster(o)
}

// modeAnswer is the result of asking a server what kind it is.
type modeAnswer struct {
	addr string // of the server; empty: none answered
	mode string // standalone, cluster or sentinel; empty: it does not say
	err  error  // the last failure, if none answered
}

// askModes asks addrs concurrently, each headStart after the one before, and returns the first
// answer. A halted server therefore delays the others only briefly.
func (o Options) askModes(ctx context.Context, addrs []string, headStart time.Duration) (first modeAnswer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan modeAnswer)
	for i, addr := range addrs {
		go func() { answers <- o.askMode(ctx, addr, time.Duration(i)*headStart) }()
	}
	for range addrs {
		switch a := <-answers; {
		case first.addr != "":
		case a.addr != "":
			first = a
			cancel()
		case a.err != nil && !pool.IsPermanent(first.err):
			first = a
		}
	}
	return first
}

// askMode asks addr after a pause, and retries until it answers, refuses permanently or ctx ends.
func (o Options) askMode(ctx context.Context, addr string, pause time.Duration) (a modeAnswer) {
	o = o.sealed()
	o.DB = 0 // a Sentinel and most clusters have no other
	backoff := pool.Backoff{Min: o.Engine.BackoffMin, Max: o.Engine.BackoffMax}
	for failures := 1; !pool.IsPermanent(a.err) && sleepFor(ctx, pause); failures++ {
		mode, err := ask(ctx, o, addr, func(mode *string) []step {
			return []step{helloQuery(func(reply []byte) {
				*mode, _ = readMode(resp.NewReader(reply)) // a proxy may say anything
			})}
		})
		if err == nil {
			return modeAnswer{addr: addr, mode: mode}
		}
		if ctx.Err() == nil { // otherwise err only reports that time is up
			a.err = err
		}
		pause = backoff.Pause(failures)
	}
	return a
}

// readMode reads what HELLO says of the server: standalone, cluster or sentinel.
func readMode(r resp.Reader) (mode string, err error) {
	n, err := r.Map()
	for ; n > 0 && err == nil; n-- {
		var name string
		if name, err = r.Text(); err != nil {
			break
		}
		if name == "mode" {
			return r.Text()
		}
		err = r.Skip()
	}
	return "", err
}
