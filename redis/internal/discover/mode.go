package discover

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// Mode is the result of asking a server what kind it is.
type Mode struct {
	Addr string // of the server; empty: none answered
	Mode string // standalone, cluster or sentinel; empty if the server does not report it
	Err  error  // the last failure, if none answered
}

// Modes asks addrs concurrently and returns the most frequent answer; at a tie, cluster. Without
// a majority it waits for grace after the first answer, so a halted server delays it only briefly.
func Modes(ctx context.Context, c dial.Config, addrs []string, grace time.Duration) (best Mode) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan Mode)
	for _, addr := range addrs {
		go func() { answers <- askMode(ctx, c, addr) }()
	}
	votes := map[string]int{}
	for range addrs {
		a := <-answers
		if a.Addr == "" {
			if best.Addr == "" && a.Err != nil && !pool.IsPermanent(best.Err) {
				best = a
			}
			continue
		}
		votes[a.Mode]++
		if best.Addr == "" {
			best = a
			defer time.AfterFunc(grace, cancel).Stop()
		} else if lead := votes[a.Mode] - votes[best.Mode]; lead > 0 || lead == 0 && a.Mode == "cluster" {
			best = a
		}
		if 2*votes[best.Mode] > len(addrs) {
			cancel()
		}
	}
	return best
}

// askMode asks addr, and retries until it answers, refuses permanently or ctx ends.
func askMode(ctx context.Context, c dial.Config, addr string) (a Mode) {
	var pause time.Duration
	c.Handshake.DB = 0 // a Sentinel and most clusters have no other
	for failures := 1; !pool.IsPermanent(a.Err) && dial.Sleep(ctx, pause); failures++ {
		mode, err := dial.Ask(ctx, c, addr, func(mode *string) []dial.Step {
			return []dial.Step{HelloQuery(func(reply []byte) {
				*mode, _ = readMode(resp.NewReader(reply)) // a proxy may say anything
			})}
		})
		if err == nil {
			return Mode{Addr: addr, Mode: mode}
		}
		// Ignore an error that only reports that time is up. The pool may notice that before ctx does.
		if ctx.Err() == nil && err != context.DeadlineExceeded {
			a.Err = err
		}
		if refusal := c.Handshake.Types.ReplyOf(err); refusal != nil && refusal.Code == "BUSY" { // the client may be for SCRIPT KILL
			c.Handshake.LoginOnly, c.Handshake.Name, c.Handshake.Peer = true, "", new(dial.Peer)
		}
		pause = c.Backoff.Pause(failures)
	}
	return a
}

// readMode reads the mode from a reply to HELLO.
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
