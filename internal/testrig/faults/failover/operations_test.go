package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/redis"
)

// operations runs every kind of client call repeatedly, beside the main load. It has its own
// sending and receiving clients, so that the counts of the main load stay exact, and so that the
// receiving client does not learn of a failover through the main load's commands.
type operations struct {
	sender, receiver *redis.Client
	replicated       bool // the masters have replicas
	writes           load // checked against the append-only files, like the main load
	all              []*operation
	flows            []*flow
	slowest          string // name of the operation that took longest to recover
	slowestTook      time.Duration

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// operation tracks the attempts and errors of one kind of client call that is repeated throughout a
// scenario. Its attempts are numbered from 1.
type operation struct {
	name             string
	begun, succeeded atomic.Int64 // numbers of the latest attempt started and the latest that succeeded
	lastErr, wrong   atomic.Pointer[error]
}

// fail records a wrong result. Errors are permitted during a fault; wrong results never are.
func (op *operation) fail(format string, args ...any) {
	err := fmt.Errorf("%s: %s", op.name, fmt.Sprintf(format, args...))
	op.wrong.CompareAndSwap(nil, &err)
}

func (r *rig) startOperations() {
	o := &operations{replicated: len(r.options.Addrs) > 0}
	options := redis.Options{Addrs: r.options.Addrs, MasterName: r.options.MasterName, CacheBytes: 1 << 20}
	if !o.replicated {
		options.Addr = r.nodes()[0].Addr()
	}
	var err error
	o.sender, err = r.build(options)
	require.NoError(r, err)
	o.receiver, err = r.build(options)
	require.NoError(r, err)
	o.ctx, o.cancel = context.WithCancel(context.Background())
	r.operations = o
	r.Cleanup(o.stop)
	require.NoError(r, o.startScans())
	require.NoError(r, o.startFlows())
	o.startWrites()
	o.startCachedReads()
}

// loop calls f with a pause between calls, until the operations stop.
func (o *operations) loop(op *operation, f func(n int64) error) {
	o.all = append(o.all, op)
	o.running.Go(func() {
		for ; o.ctx.Err() == nil; time.Sleep(25 * time.Millisecond) {
			if err := f(op.begun.Add(1)); err != nil {
				op.lastErr.Store(&err)
			}
		}
	})
}

// repeat calls f in a loop, and records an attempt as successful when f returns nil.
func (o *operations) repeat(name string, f func(op *operation, n int64) error) {
	op := &operation{name: name}
	o.loop(op, func(n int64) error {
		err := f(op, n)
		if err == nil {
			op.succeeded.Store(n)
		}
		return err
	})
}

func (o *operations) startWrites() {
	c, ctx := o.sender, o.ctx
	start := func(name string, send func(w *write) error) {
		by := &caller{key: keyIn(1000+len(o.writes.callers), true), class: carry.NoRetry}
		o.writes.callers = append(o.writes.callers, by)
		o.repeat(name, func(*operation, int64) error {
			w, _ := o.writes.next(by, false, func() {})
			err := send(w)
			if errors.Is(err, redis.ErrUnconfirmed) { // the promoted replica has no replica to confirm the write
				err = nil
			}
			w.Complete(w, err)
			return err
		})
	}
	script := redis.NewScript("return redis.call('XADD', KEYS[1], '*', 'n', ARGV[1])")
	start("RunScript", func(w *write) error {
		reply, err := c.RunScript(ctx, script, []string{w.by.key}, w.n)
		if err != nil {
			return err
		}
		r := reply.Reader()
		frame, _ := r.Raw()
		return w.Cmd.DecodeReply(fdengine.Reply{Frame: frame, Sends: 1})
	})
	start("DoBatch", func(w *write) error { return c.DoBatch(ctx, []*redis.Cmd{w.Cmd}, nil) })
	start("Tx", func(w *write) error { return c.Do(ctx, redis.NewTx(w.Cmd, redis.Exists(w.by.key))) })
	start("Watch", func(w *write) error {
		return c.Watch(ctx, func(tx *redis.Conn) error { return tx.Do(ctx, redis.NewTx(w.Cmd)) }, w.by.key)
	})
	start("Lend", func(w *write) error {
		conn, err := c.Lend(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		return conn.Do(ctx, w.Cmd)
	})
	start("DoAndWait", func(w *write) error {
		_, err := c.DoAndWait(ctx, w.Cmd, redis.WaitOptions{Replicas: 1, Timeout: 20 * time.Millisecond})
		return err
	})
}

// startScans checks that an iteration without an error yields every key.
func (o *operations) startScans() error {
	const keys = 100
	for i := range keys {
		set := redis.Set("scan:"+strconv.Itoa(i), i)
		var err error
		if o.replicated {
			_, err = o.sender.DoAndWait(o.ctx, set, redis.WaitOptions{Replicas: 1, Timeout: time.Minute})
		} else {
			err = o.sender.Do(o.ctx, set)
		}
		if err != nil {
			return err
		}
	}
	o.repeat("Keys", func(op *operation, _ int64) error {
		seen := map[string]bool{}
		defer time.Sleep(50 * time.Millisecond) // a scan costs more than the other operations
		for key, err := range o.sender.ScanIter(o.ctx, redis.ScanArgs{Match: "scan:*"}) {
			if err != nil {
				return err
			}
			seen[key] = true
		}
		if len(seen) != keys {
			op.fail("%d of %d keys, and no error", len(seen), keys)
		}
		return nil
	})
	return nil
}

// startCachedReads repeatedly writes a key and checks that a cached read returns the new value. A
// stale value is accepted only if the servers have lost the write.
func (o *operations) startCachedReads() {
	key := tag + "own"
	o.repeat("Cached after a write", func(op *operation, n int64) error {
		if err := o.sender.Do(o.ctx, redis.Set(key, n)); err != nil {
			return err
		}
		cached, err := redis.Ask(o.ctx, o.sender.Cached(time.Hour), redis.Get(key), (*redis.Cmd).Int64)
		if err != nil || cached == n {
			return err
		}
		stored, err := redis.Ask(o.ctx, o.sender, redis.Get(key), (*redis.Cmd).Int64)
		if stored == n {
			op.fail("read %d after writing %d", cached, n)
		}
		return err
	})
}

// recovered waits until each operation has succeeded in an attempt that started after this call.
func (o *operations) recovered() (err error) {
	if o == nil {
		return nil
	}
	marks, before := map[*operation]int64{}, map[*operation]int64{}
	for _, op := range o.all {
		marks[op] = op.begun.Load()
		before[op] = op.succeeded.Load()
	}
	limit := time.Duration(tally.Count(60, 10)) * time.Second
	late := slices.Clone(o.all)
	for began := time.Now(); len(late) > 0 && time.Since(began) < limit; time.Sleep(5 * time.Millisecond) {
		if took := time.Since(began); took > o.slowestTook {
			o.slowest, o.slowestTook = late[0].name, took
		}
		late = slices.DeleteFunc(late, func(op *operation) bool { return op.succeeded.Load() > marks[op] })
	}
	for _, op := range late {
		err = errors.Join(err, fmt.Errorf("%s has not passed attempt %d in %v: it went from %d to %d",
			op.name, marks[op], limit, before[op], op.succeeded.Load()))
		if last := op.lastErr.Load(); last != nil {
			err = fmt.Errorf("%w; last error: %w", err, *last)
		}
	}
	return err
}

func (o *operations) stop() {
	o.cancel()
	for _, c := range []*redis.Client{o.sender, o.receiver} {
		_ = c.Close()
		<-c.Done()
	}
	o.running.Wait()
}

// finishOperations checks that all operations work, stops them, and collects their wrong results.
func (r *rig) finishOperations() {
	o := r.operations
	if o == nil {
		return
	}
	for _, f := range o.flows {
		f.due = f.begun.Load()
	}
	r.wrong(o.recovered())
	o.stop()
	var calls int64
	for _, op := range o.all {
		calls += op.begun.Load()
		if err := op.wrong.Load(); err != nil {
			r.wrong(*err)
		}
	}
	r.addSummary("operations=%d operation_calls=%d slowest=%q slowest_ms=%d", len(o.all), calls, o.slowest, o.slowestTook.Milliseconds())
}
