package redis

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var passThrough = Interceptor{Key: func(_ context.Context, key string) string { return key }}

// borrowedWrite is one command of a borrowing pipeline. Its two values repeat the byte in fill.
type borrowedWrite struct {
	key    string
	fill   byte
	values map[string][]byte
	result *Result[int64]
}

// Each caller overwrites its buffers as soon as the rule of Borrow allows. Whatever the server has
// stored in the end must be the original bytes.
func TestBorrowedValuesSurviveFaults(t *testing.T) {
	t.Parallel()
	nodes, admin := startCluster(t)
	var mu sync.Mutex
	var open []net.Conn
	c, err := NewCluster(Options{Addrs: nodes.Addrs()[:1], DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err == nil {
			mu.Lock()
			open = append(open, conn)
			mu.Unlock()
		}
		return conn, err
	}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	cut := func() {
		mu.Lock()
		defer mu.Unlock()
		for _, conn := range open {
			_ = conn.Close()
		}
		open = nil
	}
	require.NoError(t, c.Set(bg, "loads the slot map", "v"))
	beginMove(nodes, "moved")()
	beginMove(nodes, "asked")

	writes := make([][]borrowedWrite, 4)
	var callers sync.WaitGroup
	for caller := range writes {
		callers.Go(func() {
			random := rand.New(rand.NewPCG(*pipelineSeed, uint64(caller)))
			for round := range sized(5, 100) {
				client := []*Client{c, c, c.WithInterceptors(passThrough)}[random.IntN(3)].With(CallOptions{Retry: RetryAlways})
				p, tags := client.Pipeline(), []string{"asked", "moved", "plain"}
				if random.IntN(4) == 0 {
					// A transaction on several keys of a migrating slot would wait out the migration.
					p, tags = client.TxPipeline(), tags[1+random.IntN(2):][:1]
				}
				p.Borrow()
				queued := make([]borrowedWrite, 1+random.IntN(5))
				for i := range queued {
					w := &queued[i]
					w.key = fmt.Sprintf("{%s}%d.%d.%d", tags[random.IntN(len(tags))], caller, round, i)
					w.fill, w.values = byte('a'+random.IntN(26)), map[string][]byte{}
					for range 2 {
						size := []int{200, 16 << 10, 100 << 10, 300 << 10}[random.IntN(4)] + random.IntN(100)
						w.values[fmt.Sprint(size)] = bytes.Repeat([]byte{w.fill}, size)
					}
					w.result = p.HSetMapBytes(w.key, w.values)
					for _, value := range w.values {
						if len(value) < 16<<10 {
							reuse.Overwrite(value)
						}
					}
				}
				ctx, cancel := context.WithCancel(bg)
				fault := time.AfterFunc(time.Duration(random.IntN(2000))*time.Microsecond, []func(){cancel, cut, func() {}}[random.IntN(3)])
				if random.IntN(2) == 0 {
					_ = p.Exec(ctx) // each Result is checked
				} else {
					_ = p.Start(ctx).Wait()
				}
				for _, w := range queued {
					for _, value := range w.values {
						if fdengine.FateOf(w.result.Err()) == fdengine.Answered {
							reuse.Overwrite(value)
						}
					}
				}
				fault.Stop()
				cancel()
				writes[caller] = append(writes[caller], queued...)
			}
		})
	}
	callers.Wait()

	succeeded := 0
	for _, ofCaller := range writes {
		for _, w := range ofCaller {
			stored, err := admin.HGetAll(bg, w.key)
			require.NoError(t, err)
			if w.result.Err() == nil {
				succeeded++
				require.Len(t, stored, len(w.values), w.key)
			}
			for field, value := range stored {
				require.True(t, value == strings.Repeat(string(w.fill), len(w.values[field])), "%s, seed %d", w.key, *pipelineSeed)
			}
		}
	}
	require.Positive(t, succeeded)
}

// scribblingConn changes the bytes that it has written, as a wrapper that encrypts in place does.
type scribblingConn struct{ net.Conn }

func (c scribblingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	reuse.Overwrite(b[:n])
	return n, err
}

func TestBorrowWorksOnEveryTarget(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{TLS: true})
	plain := connect(t, Options{Addr: s.Addr()})
	lent, err := plain.Lend(bg)
	require.NoError(t, err)
	defer lent.Close()
	scribbling := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return scribblingConn{conn}, err
	}
	// The last size is too large for the encoded form, so the earlier commands are converted.
	var lists [2][][]byte
	for list, sizes := range [][]int{{10, 20 << 10, 20 << 10, 1 << 20, 200}, {20 << 10, maxEncoded}} {
		for i, size := range sizes {
			lists[list] = append(lists[list], bytes.Repeat([]byte{'a' + byte(i)}, size))
		}
	}
	for name, p := range map[string]*Pipeline{
		"plain":       plain.Pipeline(),
		"transaction": plain.TxPipeline(),
		"interceptor": plain.WithInterceptors(passThrough).Pipeline(),
		"lent":        lent.Pipeline(),
		"stream":      Typed(plain.Stream()).Pipeline(),
		"TLS":         connect(t, Options{Addr: s.TLSAddr(), TLS: s.TLSConfig()}).Pipeline(),
		"cache":       connect(t, Options{Addr: s.Addr(), CacheBytes: 1 << 20}).Pipeline(),
		"wrapper":     connect(t, Options{Addr: s.Addr(), DialFunc: scribbling}).Pipeline(),
	} {
		p.Borrow()
		for _, values := range lists {
			p.Del(name)
			length := p.LLen(name)
			for _, value := range values {
				p.RPushBytes(name, value)
			}
			require.NoError(t, p.Exec(bg), name)
			require.Zero(t, length.Val(), name)
			for i, value := range values {
				require.Equal(t, len(value), bytes.Count(value, []byte{'a' + byte(i)}), "%s changed value %d", name, i)
				requireRepeated(t, s, name, i, 'a'+byte(i), len(value))
			}
		}
	}
}

func TestBorrowedValuesAreCountedAndLetGo(t *testing.T) {
	const size = 300 << 10
	o := Options{Engine: fdengine.Options{WindowBytes: 1 << 20, QueueBytes: 1 << 20}}
	for _, intercepted := range []bool{false, true} {
		bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			before, c := r.Stats().Engine, r.Client
			if intercepted {
				c = c.WithInterceptors(passThrough)
			}
			p := c.Pipeline().Borrow()
			var values []weak.Pointer[byte]
			for range 10 {
				value := make([]byte, size)
				values = append(values, weak.Make(&value[0]))
				p.SetBytes("k", value)
			}
			live := func() (n int) {
				runtime.GC()
				for _, value := range values {
					if value.Value() != nil {
						n++
					}
				}
				return n
			}
			require.Equal(t, len(values), live(), "the values were copied")
			r.server.FreezeReplies(true)
			started := make(chan *StartedPipeline, 1)
			go func() { started <- p.Start(bg) }()
			synctest.Wait()
			now := r.Stats().Engine
			require.EqualValues(t, 2<<20/size, now.Accepted-before.Accepted)
			require.EqualValues(t, 1<<20/size, now.Sent-before.Sent)
			r.server.FreezeReplies(false)
			synctest.Wait()
			require.Zero(t, live())
			require.NoError(t, (<-started).Wait())
		})
	}
}

// A command that keeps its Cmd must reach the engine with one reference, so that it is encoded in one step.
func TestBorrowCopiesAllButTheLastValue(t *testing.T) {
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		first, last := bytes.Repeat([]byte("a"), 20<<10), bytes.Repeat([]byte("b"), 20<<10)
		p := r.WithInterceptors(passThrough).Pipeline().Borrow()
		defer p.Discard()
		p.RPushBytes("k", first, []byte("between"), first, last, []byte("behind"))
		cmd := p.batch.cmds[0]
		require.Len(t, cmd.args.Payloads(), 1)
		want := scripted.AppendRequest(nil, "RPUSH", "k", string(first), "between", string(first), string(last), "behind")
		require.True(t, bytes.Equal(want, cmd.appendTo(nil)))
	})
}
