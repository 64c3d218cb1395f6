package redis

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/discover"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// ScanArgs are the options of the scan iterators.
type ScanArgs struct {
	Match string // a glob pattern; empty: all
	Count int64  // hint for the work per page; 0 = 1,000 in an iterator, else the server's default
	Type  string // for ScanIter only: a data type such as "hash"; empty: all
}

// Page is one step of a scan. It may be empty before the scan is complete.
type Page[T any] struct {
	Items  []T
	Cursor uint64 // the cursor for the next call; 0 after the last page
}

// ScanIter iterates over keys with SCAN, on all shards of a cluster. A key that exists throughout
// is yielded at least once. After a failover, restart or resharding the iteration starts over, so
// keys may repeat; on the fourth such interruption it fails with [ErrScanInterrupted]. An error is
// yielded last, without a key.
func (c *commands) ScanIter(ctx context.Context, a ScanArgs) iter.Seq2[string, error] {
	return scanTyped(ctx, c, a, (*decoder).texts, "SCAN")
}

// HScanIter is like ScanIter for the fields of a hash.
func (c *commands) HScanIter(ctx context.Context, key string, a ScanArgs) iter.Seq2[KeyValue, error] {
	return scanTyped(ctx, c, a, (*decoder).keyValueList, "HSCAN", key)
}

// SScanIter is like ScanIter for the members of a set.
func (c *commands) SScanIter(ctx context.Context, key string, a ScanArgs) iter.Seq2[string, error] {
	return scanTyped(ctx, c, a, (*decoder).texts, "SSCAN", key)
}

// ZScanIter is like ScanIter for the members of a sorted set.
func (c *commands) ZScanIter(ctx context.Context, key string, a ScanArgs) iter.Seq2[Z, error] {
	return scanTyped(ctx, c, a, (*decoder).scoredList, "ZSCAN", key)
}

func scanTyped[T any](ctx context.Context, c *commands, a ScanArgs, items func(*decoder) []T, head ...string) iter.Seq2[T, error] {
	target := c.doer
	if c.shared != nil {
		target = c.shared
	}
	// The iterator outlives the call, and a string may alias a reused buffer.
	a.Match, a.Type = strings.Clone(a.Match), strings.Clone(a.Type)
	for i, word := range head {
		head[i] = strings.Clone(word)
	}
	build := func(cursor string) *Cmd {
		cmd := putAll(new(Cmd), head).Arg(cursor).Arg("COUNT").ArgInt(cmp.Or(a.Count, 1000))
		if a.Match != "" {
			cmd.Arg("MATCH").Arg(a.Match)
		}
		if a.Type != "" {
			cmd.Arg("TYPE").Arg(a.Type)
		}
		c.settings.apply(cmd)
		return cmd
	}
	return scanAll(ctx, target, build, func(r *resp.Reader) ([]T, error) {
		d := decoder{r: *r}
		page := items(&d)
		return page, d.err
	})
}

func (c *typedCall) scan(cursor uint64, match string, count int64) *typedCall {
	return c.uint(cursor).strOption("MATCH", match).intOption("COUNT", count)
}

// cursor reads the cursor of a scan reply, and leaves the decoder at the items.
func (d *decoder) cursor() uint64 {
	d.tuple(2)
	n, err := strconv.ParseUint(string(d.view()), 10, 64)
	d.fail(err)
	return n
}

func (d *decoder) scanPage() Page[string] { return Page[string]{Cursor: d.cursor(), Items: d.texts()} }

func (d *decoder) hashPage() Page[KeyValue] {
	return Page[KeyValue]{Cursor: d.cursor(), Items: d.keyValueList()}
}

func (d *decoder) scoredPage() Page[Z] { return Page[Z]{Cursor: d.cursor(), Items: d.scoredList()} }

// maxScanRestarts is how often an iterator starts over before it returns ErrScanInterrupted.
const maxScanRestarts = 3

// scanAll iterates with SCAN, HSCAN, SSCAN or ZSCAN and gives the guarantees of ScanIter. build makes
// the command for a cursor; read decodes the array of elements in a page.
func scanAll[T any](ctx context.Context, d Doer, build func(cursor string) *Cmd, read func(*resp.Reader) ([]T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		it := &iteration{cursor: "0"}
		// The context carries the scan's state to Client.Do, even through a Doer that wraps the
		// Client.
		ctx := context.WithValue(ctx, iterationKey{}, it)
		for restarts := 0; ; {
			page, err := Ask(ctx, iterationDoer{d, it}, build(it.cursor), func(c *Cmd) ([]T, error) {
				return As(c, func(r *resp.Reader) (_ []T, err error) {
					if it.cursor, err = readCursor(r); err != nil {
						return nil, err
					}
					return read(r)
				})
			})
			if errors.Is(err, ErrScanInterrupted) && restarts < maxScanRestarts {
				ctxtime.Sleep(ctx, time.Duration(restarts)*250*time.Millisecond)
				restarts++
				*it = iteration{cursor: "0"}
				continue
			}
			if err != nil {
				yield(*new(T), err)
				return
			}
			for _, element := range page {
				if !yield(element, nil) {
					return
				}
			}
			if it.cursor == "0" {
				return
			}
		}
	}
}

// iterationDoer detects a change of server during a scan through an Engine or Stream, which bypass
// the check in Client.Do. It compares the server's run_id before the first page and after each
// page.
type iterationDoer struct {
	Doer
	it *iteration
}

func (d iterationDoer) Do(ctx context.Context, cmd fdengine.Command) (err error) {
	switch d.Doer.(type) {
	case *fdengine.Engine, *fdengine.Stream:
	default:
		return d.Doer.Do(ctx, cmd)
	}
	call := doerPolicy.Begin(limitsOf(cmd))
	ctx, cancel := call.Bound(ctx)
	defer cancel()
	defer func() { err = failure.Timed(ctx, err) }()
	check := func(first bool) error {
		info := Build("INFO").Arg("server")
		info.fast = call.FailFast
		if err := d.Doer.Do(ctx, info); !serverAnswered(err) {
			return err
		}
		server := discover.InfoValue(info.reply, "run_id")
		if !first && server != d.it.server {
			return errServerChanged()
		}
		d.it.server = server
		return nil
	}
	if d.it.cursor == "0" {
		if err := check(true); err != nil {
			return err
		}
	}
	if err := d.Doer.Do(ctx, cmd); err != nil {
		return err
	}
	return check(false)
}
