package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// A cluster's SCAN cursor is a uint64 that any client of the cluster can continue. From the high
// bits down, it holds:
//
//   - the position: the master's own cursor times the number of masters, plus the master's index;
//   - a hash of the list of masters, which is checked on each page;
//   - a hash of the cluster's state at the start, which is checked on the last page.
const (
	layoutBits = 6
	stateBits  = 16
	checkBits  = layoutBits + stateBits
)

var errNoCursor = errors.New("redis: no cursor of this cluster has that value; restart the SCAN from 0")

// scan serves one page of a cluster-wide SCAN, which visits the masters one after another.
func (r *router) scan(ctx context.Context, call *retry.Record, c *Cmd) error {
	if r.closing.Load() {
		return failure.NotSent(fdengine.ErrClosed, nil)
	}
	if err := c.check(); err != nil || c.args.Count() < 2 {
		return failure.NotSent(nil, cmp.Or(err, errNoCursor))
	}
	cursor, err := strconv.ParseUint(string(c.args.At(1)), 10, 64)
	if err != nil {
		return failure.NotSent(nil, fmt.Errorf("%w: %.30q", errNoCursor, c.args.At(1)))
	}
	ctx, cancel := call.Bound(ctx)
	defer cancel()
	cursor, keys, err := r.scanPage(ctx, call, c, cursor)
	if errors.Is(err, fdengine.ErrClosed) && !r.closing.Load() {
		err = scanInterrupted("a master left the cluster")
	}
	if err = failure.Timed(ctx, err); err != nil {
		c.fail(err)
		return err
	}
	frame := resp.AppendBulkUint(resp.AppendArrayHeader(nil, 2), cursor)
	return c.DecodeReply(fdengine.Reply{Frame: append(frame, keys...), Sends: 1})
}

// scanPage returns the next cursor and the encoded keys of the page at cursor.
func (r *router) scanPage(ctx context.Context, call *retry.Record, c *Cmd, cursor uint64) (next uint64, keys []byte, err error) {
	if cursor == 0 {
		cursor, err = r.scanCheck(ctx, call)
	} else {
		err = r.awaitTopology(ctx, call)
	}
	if err != nil {
		return 0, nil, err
	}
	position, check := cursor>>checkBits, cursor%(1<<checkBits)
	masters, layout := r.shards.Load().scanOrder()
	if layout != check>>stateBits {
		return 0, nil, scanInterrupted("the masters of the cluster changed")
	}
	n := uint64(len(masters))
	i := position % n
	one := Build("SCAN").ArgUint(position / n)
	one.inheritSettings(c)
	for j := 2; j < c.args.Count(); j++ {
		one.ArgBytes(c.args.At(j))
	}
	keys, err = Ask(ctx, masters[i].engine, one, func(c *Cmd) ([]byte, error) {
		return As(c, func(r *resp.Reader) ([]byte, error) {
			text, err := readCursor(r)
			if err == nil {
				next, err = strconv.ParseUint(text, 10, 64)
			}
			if err != nil {
				return nil, err
			}
			return r.Raw()
		})
	})
	switch {
	case err != nil:
		return 0, nil, err
	case next >= math.MaxUint64>>checkBits/n:
		return 0, nil, fmt.Errorf("redis: the cursor %d is too large for a cluster-wide SCAN; scan each of Client.Masters", next)
	case next > 0:
		return (next*n+i)<<checkBits | check, keys, nil
	case i+1 < n:
		return (i+1)<<checkBits | check, keys, nil
	}
	now, err := r.scanCheck(ctx, call)
	if err == nil && now != check {
		err = scanInterrupted("a master restarted or failed over, or slots moved")
	}
	return 0, keys, err
}

// scanOrder returns the masters in an order that does not depend on their slots, and a hash of that
// order.
func (s *shards) scanOrder() (masters []*node, layout uint64) {
	names := map[*node]string{}
	for i, shard := range s.Shards() {
		names[s.nodes[i]] = cmp.Or(shard.Nodes[0].ID, shard.Nodes[0].Addr)
	}
	masters = slices.SortedFunc(slices.Values(s.nodes), func(a, b *node) int { return cmp.Compare(names[a], names[b]) })
	hash := xxhash.New()
	for _, c := range masters {
		_, _ = hash.WriteString(names[c])
	}
	return masters, hash.Sum64() % (1 << layoutBits)
}

// scanCheck asks every master for its state, and returns the low bits of a cluster-wide cursor: the
// hashes of the list of masters and of their state. If these are the same before and after a scan,
// and no migration is open at either time, no key has changed servers.
func (r *router) scanCheck(ctx context.Context, call *retry.Record) (uint64, error) {
	if err := r.awaitTopology(ctx, call); err != nil {
		return 0, err
	}
	fast := call.FailsFast()
	for refreshes := 0; ; refreshes++ {
		s := r.shards.Load()
		masters, layout := s.scanOrder()
		states, errs := make([]masterState, len(masters)), make([]error, len(masters))
		var all sync.WaitGroup
		for i, c := range masters {
			all.Go(func() { states[i], errs[i] = c.masterState(ctx, s, fast) })
		}
		all.Wait()
		if err := cmp.Or(errs...); err != nil {
			return 0, err
		}
		hash := xxhash.New()
		owned := 0
		assigned := 0
		current := true
		for _, state := range states {
			_, _ = hash.WriteString(state.identity)
			owned = owned + state.owned
			assigned = max(assigned, state.assigned)
			current = current && state.owned > 0
		}
		if current && owned == assigned {
			return layout<<stateBits | hash.Sum64()%(1<<stateBits), nil
		}
		if refreshes == 3 {
			return 0, scanInterrupted("the known masters do not own all slots")
		}
		if _, err := r.refresher.Wait(ctx); err != nil {
			return 0, failure.NotSent(fdengine.ErrUnavailable, err)
		}
	}
}

// masterState is a master's own view of its place in the cluster.
type masterState struct {
	identity string // identifies the server process, its configuration epoch and its slots
	owned    int    // number of slots that it owns; 0 for a replica
	assigned int    // number of slots that all masters own together
}

// masterState queries n's server for its state. n must be one of the nodes in s.
func (n *node) masterState(ctx context.Context, s *shards, fast bool) (state masterState, err error) {
	query := func(subcommand string) (*Cmd, error) {
		cmd := Build("CLUSTER").Arg(subcommand).AllowReplay()
		cmd.fast = fast
		call := n.begin(cmd)
		state.identity, err = n.doIdentified(ctx, &call, cmd, func() bool { return true })
		return cmd, err
	}
	cmd, err := query("NODES")
	if err == nil {
		text, _ := cmd.Text()
		err = state.readNodes(text)
		return state, err
	}
	if !errors.As(err, new(*ServerError)) {
		return state, err
	}
	// Fall back to CLUSTER SLOTS, which every user may run but which does not show open migrations.
	if cmd, err = query("SLOTS"); err != nil {
		return state, err
	}
	rows, err := discover.ReadSlots(resp.NewReader(cmd.reply))
	self := s.Shards()[slices.Index(s.nodes, n)].Nodes[0]
	for _, shard := range cluster.NewTopology(rows).Shards() {
		node := shard.Nodes[0]
		for _, r := range shard.Slots {
			state.add(int(r.First), int(r.Last), node.ID == self.ID && (self.ID != "" || node.Addr == self.Addr))
		}
	}
	return state, err
}

// readNodes fills s from a CLUSTER NODES reply. It fails if a slot is being migrated.
func (s *masterState) readNodes(text string) error {
	const flags, epoch, firstRange = 2, 6, 8 // indexes of the fields in a line
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) <= firstRange {
			continue
		}
		own := strings.Contains(fields[flags], "myself")
		if own {
			s.identity += " " + fields[epoch]
		}
		for _, slots := range fields[firstRange:] {
			if slots[0] == '[' {
				return scanInterrupted("a slot is being migrated: " + slots)
			}
			from, to, _ := strings.Cut(slots, "-")
			first, _ := strconv.Atoi(from)
			last, _ := strconv.Atoi(cmp.Or(to, from))
			s.add(first, last, own)
		}
	}
	return nil
}

// add records the slots from first to last as assigned, and also as owned by this master if own is
// set.
func (s *masterState) add(first, last int, own bool) {
	s.assigned += last - first + 1
	if own {
		s.owned += last - first + 1
		s.identity = fmt.Sprint(xxhash.Sum64String(s.identity), first, last)
	}
}
