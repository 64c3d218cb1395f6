package redis

import (
	"cmp"
	"context"
	"iter"
	"strconv"

	"github.com/fdengine/fullduplex/proto/resp"
)

// ScanArgs are the options of the scan iterators.
type ScanArgs struct {
	Match string // a glob pattern; empty: all
	Count int64  // a hint for the work per page; 0 = 1,000 in an iterator, else the server's default
	Type  string // for ScanIter only: a data type such as "hash"; empty: all
}

// Page is one step of a scan. It may be empty before the scan is complete.
type Page[T any] struct {
	Items  []T
	Cursor uint64 // for the next call; 0 after the last page
}

// ScanIter iterates over keys, on all shards of a cluster, with the guarantees of [Keys].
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

// cursor reads a page up to its items.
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
