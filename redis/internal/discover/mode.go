package discover

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/netdial"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// Mode is the result of asking a server what kind it is.
type Mode struct {
	Addr string // address of the server that answered; empty: none did
	Mode string // standalone, cluster or sentinel; empty if the server does not report it
	Err  error  // the last failure, if no server answered
}

// Modes asks addrs concurrently and returns the most frequent answer; in a tie, cluster wins.
// Without a majority it waits at most grace after the first answer, so a stalled server delays it
// only briefly.
func Modes(ctx context.Context, c dial.Config, addrs []string, grace time.Duration) (best Mode) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan Mode)
	for _, addr := range addrs {
		go func() { answers <- askMode(ctx, c, addr) }()
	}
	votes := map[string]int{}
	allRefuse := true
	for range addrs {
		a := <-answers
		allRefuse = allRefuse && pool.IsPermanent(a.Err)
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
	if pool.IsPermanent(best.Err) && !allRefuse {
		best.Err = partlyRefused{best.Err}
	}
	return best
}

// partlyRefused is one server's refusal while others did not answer. It is not permanent, because
// one of those may accept the client later.
type partlyRefused struct{ error }

func (e partlyRefused) Unwrap() error {
	cause := e.error
	for pool.IsPermanent(cause) {
		cause = errors.Unwrap(cause)
	}
	return cause
}

// askMode asks addr for its mode. It retries until the server answers or refuses permanently, or
// ctx is done.
func askMode(ctx context.Context, c dial.Config, addr string) (a Mode) {
	var pause time.Duration
	c.Handshake.DB = 0 // Sentinels and most clusters have only database 0
	refusals := 0
	for failures := 1; ctxtime.Sleep(ctx, pause); failures++ {
		mode, err := dial.Ask(netdial.ForDiscovery(ctx, failures > 1), c, addr, func(mode *string) []dial.Step {
			return []dial.Step{HelloQuery(func(reply []byte) {
				*mode, _ = readMode(resp.NewReader(reply)) // ignore a malformed reply, as from a proxy
			})}
		})
		if err == nil {
			return Mode{Addr: addr, Mode: mode}
		}
		// Do not overwrite a real error with a timeout. The pool may notice the deadline before ctx
		// does.
		if ctx.Err() == nil && err != context.DeadlineExceeded {
			a.Err = err
		}
		if pool.IsPermanent(err) {
			refusals++
			if c.Login == nil || !c.Login.AwaitUntried(ctx, err, refusals) {
				return a
			}
		}
		if refusal := c.Handshake.Types.ReplyOf(err); refusal != nil && refusal.Code == "BUSY" {
			// A script is blocking the server. Retry with a handshake that only logs in, so that
			// the user can still connect and send SCRIPT KILL.
			c.Handshake.LoginOnly = true
			c.Handshake.Name = ""
			c.Handshake.Peer = new(dial.Peer)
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
