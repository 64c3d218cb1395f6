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
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// Open detects whether the servers in o are cluster nodes. It calls [NewCluster] if most are, and
// otherwise [New]. Use it when the address comes from configuration. It waits for a server until
// ctx is done or for Engine.MaxOutage, which defaults to 5 s here, and then returns the last
// connection error.
//
// A Sentinel address without MasterName is an error. With MasterName, Open is the same as New and
// does not dial.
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
	answer := o.askModes(limited, addrs, min(2*time.Second, most/20))
	switch {
	case answer.addr == "":
		last := cmp.Or(answer.err, fmt.Errorf("nothing was heard from the server for %v", most))
		if ctx.Err() != nil {
			return nil, failure.Unavailable(failure.Canceled(ctx, carry.NotSent), last)
		}
		return nil, failure.NotSent(fdengine.ErrUnavailable, last)
	case answer.mode == "sentinel":
		return nil, fmt.Errorf("redis: %s is a Sentinel: set MasterName (master_name in a URL) to the name of the master it monitors", answer.addr)
	case answer.mode != "cluster":
		return New(o)
	}
	if o.DB != 0 { // only some clusters have other databases
		if _, err := o.askSlots(limited, answer.addr); pool.IsPermanent(err) {
			return nil, failure.NotSent(fdengine.ErrUnavailable, err)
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

// askModes asks addrs concurrently and returns the most frequent answer; at a tie, cluster. Without
// a majority it waits for grace after the first answer, so a halted server delays it only briefly.
func (o Options) askModes(ctx context.Context, addrs []string, grace time.Duration) (best modeAnswer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan modeAnswer)
	for _, addr := range addrs {
		go func() { answers <- o.askMode(ctx, addr) }()
	}
	votes := map[string]int{}
	for range addrs {
		a := <-answers
		if a.addr == "" {
			if best.addr == "" && a.err != nil && !pool.IsPermanent(best.err) {
				best = a
			}
			continue
		}
		votes[a.mode]++
		if best.addr == "" {
			best = a
			defer time.AfterFunc(grace, cancel).Stop()
		} else if lead := votes[a.mode] - votes[best.mode]; lead > 0 || lead == 0 && a.mode == "cluster" {
			best = a
		}
		if 2*votes[best.mode] > len(addrs) {
			cancel()
		}
	}
	return best
}

// askMode asks addr, and retries until it answers, refuses permanently or ctx ends.
func (o Options) askMode(ctx context.Context, addr string) (a modeAnswer) {
	var pause time.Duration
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
