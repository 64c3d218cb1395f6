package bench

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

const near, far = 500 * time.Microsecond, 2 * time.Millisecond

var (
	byCallers = []load{
		{1, 1, 64, 0}, {8, 1, 64, 0}, {64, 1, 64, 0}, {512, 1, 64, 0},
		{64, 1, 4 << 10, 0}, {8, 1, 1 << 20, 0},
		{1, 1, 64, near}, {64, 1, 64, near}, {64, 1, 64, far},
	}
	byDepth = []load{
		{1, 10, 64, 0}, {1, 100, 64, 0}, {1, 1000, 64, 0}, {16, 100, 64, 0},
		{1, 100, 4 << 10, 0},
		{1, 1000, 64, near}, {1, 1000, 64, far},
	}
)

// BenchmarkUnpipelined is the baseline: callers share a plain connection under a mutex, with one
// round trip per command.
func BenchmarkUnpipelined(b *testing.B) { run(b, unpipelined, byCallers) }

// poolSize is go-redis's default on two CPUs.
const poolSize = 20

// BenchmarkPool is the usual alternative: each call borrows one of poolSize such connections.
func BenchmarkPool(b *testing.B) { run(b, pooled, byCallers) }

func BenchmarkDo(b *testing.B)      { run(b, do, byCallers) }
func BenchmarkDoBatch(b *testing.B) { run(b, doBatch, byDepth) }
func BenchmarkSubmit(b *testing.B)  { run(b, submit, byDepth) }

// BenchmarkReplay sends every command, drops the connection before the replies, and measures the
// replay. The time includes reconnecting.
func BenchmarkReplay(b *testing.B) {
	run(b, replay, []load{{1, 100, 64, 0}, {1, 1000, 64, 0}, {1, 100, 4 << 10, 0}, {1, 1000, 64, near}, {1, 1000, 64, far}})
}

// oneByOne returns a send function that calls f once per command and stops at the first error.
func oneByOne(f func() error) func(int) error {
	return func(n int) (err error) {
		for ; n > 0 && err == nil; n-- {
			err = f()
		}
		return err
	}
}

func unpipelined(tb testing.TB, f *fixture) func(int) error {
	conn, err := net.Dial("tcp", f.addr)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = conn.Close() })
	var mu sync.Mutex
	var buf []byte
	return oneByOne(func() error {
		mu.Lock()
		defer mu.Unlock()
		buf, _ = f.cmd.AppendRequest(buf[:0])
		if _, err := conn.Write(buf); err != nil {
			return err
		}
		if _, err := io.ReadFull(conn, buf); err != nil {
			return err
		}
		return f.cmd.DecodeReply(fdengine.Reply{Frame: buf})
	})
}

func pooled(tb testing.TB, f *fixture) func(int) error {
	idle := make(chan func(int) error, poolSize)
	for range min(poolSize, f.callers) { // a pool dials no more connections than it needs
		idle <- unpipelined(tb, f)
	}
	return oneByOne(func() error {
		send := <-idle
		defer func() { idle <- send }()
		return send(1)
	})
}

func do(_ testing.TB, f *fixture) func(int) error {
	return oneByOne(func() error { return f.engine.Do(context.Background(), f.cmd) })
}

// doAlone is do for a binding that lets a lone caller use the connection.
func doAlone(tb testing.TB, f *fixture) func(int) error {
	f.engine = newEngine(tb, f.addr, fdengine.Options{AllowCallerIO: true})
	return do(tb, f)
}

func doBatch(_ testing.TB, f *fixture) func(int) error {
	cmds := slices.Repeat([]fdengine.Command{f.cmd}, f.depth)
	return func(n int) error { return f.engine.DoBatch(context.Background(), cmds[:n], nil) }
}

// window is a Completion that limits the number of submitted commands in flight.
type window struct {
	tb    testing.TB
	slots chan struct{}
}

func (w *window) Complete(_ fdengine.Command, err error) {
	if err != nil {
		w.tb.Error(err)
	}
	<-w.slots
}

func submit(tb testing.TB, f *fixture) func(int) error {
	w := &window{tb, make(chan struct{}, f.callers*f.depth)}
	return oneByOne(func() error {
		w.slots <- struct{}{}
		return f.engine.Submit(context.Background(), f.cmd, w)
	})
}

// replay returns a function that sends a batch of commands and makes the server drop the connection
// once, so that the engine resends the batch. It supports only one caller.
//
// After a reconnect, the engine starts with few commands in flight and doubles their number up to
// its in-flight limit. The limit here is only as large as one batch, so this slow start finishes
// before the next connection is dropped.
func replay(tb testing.TB, f *fixture) func(int) error {
	f.engine = newEngine(tb, f.addr, fdengine.Options{Window: f.depth})
	send := doBatch(tb, f)
	return func(n int) error {
		f.server.Drop(n)
		return send(n)
	}
}
