package redis

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// maxScanRestarts is how often an iterator starts over before it returns ErrScanInterrupted.
const maxScanRestarts = 3

// Keys iterates over the keys that match a pattern, using SCAN. A key that exists throughout is
// yielded at least once. After a failover, restart or resharding the iteration starts over, so keys
// may repeat; the fourth such interruption ends it with [ErrScanInterrupted]. An error is yielded
// last, without a key.
func Keys(ctx context.Context, d Doer, pattern string) iter.Seq2[string, error] {
	return scanAll(ctx, d,
		func(cursor string) *Cmd { return NewCmd("SCAN", cursor, "MATCH", pattern, "COUNT", 1000) },
		func(r *resp.Reader) ([]string, error) { return sliceOf(r, (*resp.Reader).Array, (*resp.Reader).Text) })
}

// scanAll iterates with SCAN, HSCAN, SSCAN or ZSCAN and gives the guarantees of Keys. build makes
// the command for a cursor; read decodes the array of elements in a page.
func scanAll[T any](ctx context.Context, d Doer, build func(cursor string) *Cmd, read func(*resp.Reader) ([]T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		it := &iteration{cursor: "0"}
		ctx := context.WithValue(ctx, iterationKey{}, it) // reaches Client.Do through a wrapping Doer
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
				dial.Sleep(ctx, time.Duration(restarts)*250*time.Millisecond)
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

// iteration is the position of one scanAll.
type iteration struct {
	cursor string
	server string // the process that issued the cursor
}

type iterationKey struct{}

// iterationDoer checks the server around each page where commands bypass Client.Do and may still
// move to another connection.
type iterationDoer struct {
	Doer
	it *iteration
}

func (d iterationDoer) Do(ctx context.Context, cmd fdengine.Command) error {
	switch d.Doer.(type) {
	case *fdengine.Engine, *fdengine.Stream:
	default:
		return d.Doer.Do(ctx, cmd)
	}
	check := func(first bool) error {
		info := Build("INFO").Arg("server")
		if err := d.Doer.Do(ctx, info); fdengine.FateOf(err) != fdengine.Answered {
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

// readCursor reads the start of a page, up to its elements.
func readCursor(r *resp.Reader) (string, error) {
	if _, err := r.Array(); err != nil {
		return "", err
	}
	return r.Text()
}
