package redis

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// scope says which masters of a cluster a command without a key concerns.
type scope uint8

const (
	oneMaster  scope = iota // any of them
	eachMaster              // each by itself: the caller has to keep them apart
	inTurn                  // one after the other, as the cursor says
	allSame                 // all, and the first reply stands for those of the others
	allSum                  // all, and the reply is the sum
	allJoined               // all, and the reply is the elements of all
	allLeast                // all, and the reply is the least of each element
)

// scopes are the commands that concern more than one master. The joined replies follow the tips of
// COMMAND INFO.
var scopes = map[string]scope{
	"SCAN": inTurn, "CLUSTER|FAILOVER": eachMaster, "CLIENT|KILL": eachMaster, "CLIENT|UNBLOCK": eachMaster, "CLIENT|LIST": eachMaster,
	"FLUSHALL": allSame, "FLUSHDB": allSame, "SCRIPT|LOAD": allSame, "SCRIPT|FLUSH": allSame, "CONFIG|SET": allSame, "CONFIG|RESETSTAT": allSame,
	"FUNCTION|LOAD": allSame, "FUNCTION|DELETE": allSame, "FUNCTION|FLUSH": allSame, "FUNCTION|RESTORE": allSame,
	"DBSIZE": allSum, "KEYS": allJoined, "SCRIPT|EXISTS": allLeast,
}

// do is Client.Do in a cluster.
func (r *router) do(ctx context.Context, cmd fdengine.Command) error {
	sent, _ := routed(cmd, nil)
	if m, ok := sent.(*wrappedScript); ok && !m.fast {
		_ = r.learned(ctx) // a redirect may have to be its answer; what is wrong it finds out itself
	}
	err := r.on(cmd, func(master *Client) error { return master.engine.Do(ctx, sent) })
	switch c, ok := cmd.(*Cmd); {
	case !ok || err == nil:
	case errors.Is(err, errForAll):
		return r.doBatch(ctx, []*Cmd{c}, nil)
	case errors.Is(err, errInTurn):
		return r.scan(ctx, c)
	}
	return err
}

// doBatch is Client.DoBatch in a cluster: each master gets its commands in order, among them a copy of
// each that concerns all.
func (r *router) doBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	if errs == nil {
		errs = make([]error, len(cmds))
	}
	if err := r.learned(ctx); err != nil {
		for i := range errs {
			errs[i] = err
		}
		return err
	}
	type part struct {
		cmds []fdengine.Command
		errs []*error // where their outcomes go
	}
	parts := map[*Client]*part{}
	add := func(master *Client, cmd *Cmd, err *error) {
		if parts[master] == nil {
			parts[master] = new(part)
		}
		sent, _ := routed(cmd, nil)
		parts[master].cmds, parts[master].errs = append(parts[master].cmds, sent), append(parts[master].errs, err)
	}
	clients := r.shards.Load().clients
	copies, outcomes := map[int][]Cmd{}, map[int][]error{} // of those that concern all, by their place in cmds
	for i, cmd := range cmds {
		master, err := r.client(cmd)
		switch {
		case err == nil:
			add(master, cmd, &errs[i])
		case errors.Is(err, errForAll):
			copies[i], outcomes[i] = make([]Cmd, len(clients)), make([]error, len(clients))
			for j, c := range clients {
				copies[i][j] = Cmd{args: cmd.args, class: cmd.class, chosen: cmd.chosen, budget: cmd.budget, timeout: cmd.timeout, fast: cmd.fast}
				add(c, &copies[i][j], &outcomes[i][j])
			}
		default:
			errs[i] = err
		}
	}
	var all sync.WaitGroup
	for master, p := range parts {
		all.Go(func() {
			errs := make([]error, len(p.cmds))
			_ = master.engine.DoBatch(ctx, p.cmds, errs)
			for i, err := range errs {
				*p.errs[i] = err
			}
		})
	}
	all.Wait()
	for i, of := range copies {
		errs[i] = cmds[i].joined(of, outcomes[i])
	}
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// joined gives c the replies of its copies as one, or the first error among them.
func (c *Cmd) joined(copies []Cmd, errs []error) error {
	for _, err := range errs {
		if err != nil {
			c.fail(err)
			return err
		}
	}
	frame, err := join(c.entry.scope, copies)
	if err != nil {
		c.fail(err)
		return err
	}
	return c.DecodeReply(fdengine.Reply{Frame: frame, Sends: len(copies)})
}

// join makes one reply of several.
func join(how scope, of []Cmd) ([]byte, error) {
	switch how {
	case allSum:
		var sum int64
		for i := range of {
			n, err := of[i].Int64()
			if err != nil {
				return nil, err
			}
			sum += n
		}
		return fmt.Appendf(nil, ":%d\r\n", sum), nil
	case allJoined:
		var elements []byte
		count := 0
		for i := range of {
			r := resp.NewReader(of[i].reply)
			n, err := r.Array()
			for ; n > 0 && err == nil; n-- {
				var raw []byte
				raw, err = r.Raw()
				elements = append(elements, raw...)
				count++
			}
			if err != nil {
				return nil, err
			}
		}
		return append(resp.AppendArrayHeader(nil, count), elements...), nil
	case allLeast:
		var least []int64
		for i := range of {
			ns, err := SliceOf(&of[i], (*resp.Reader).Int)
			if err != nil {
				return nil, err
			}
			if least == nil {
				least = ns
			}
			for j := range min(len(least), len(ns)) {
				least[j] = min(least[j], ns[j])
			}
		}
		frame := resp.AppendArrayHeader(nil, len(least))
		for _, n := range least {
			frame = fmt.Appendf(frame, ":%d\r\n", n)
		}
		return frame, nil
	}
	return of[0].reply, nil
}
