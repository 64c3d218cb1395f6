package recovery

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// hook is the user code that observes the call of a cell.
type hook string

const (
	noHook      hook = "no hook"
	interceptor hook = "interceptor"
	tracer      hook = "tracer"
	loneCaller  hook = "lone caller" // no hook either, but the caller may use the connection itself
)

// hooksFor returns the hooks with which a cell of p runs. Each cell runs without one, which is the
// fast path. Every fourth, chosen by the seed, also runs with an interceptor. A tracer differs from
// an interceptor only for a pipeline, which stays encoded, so it gets all cells of pipelines and
// every sixteenth of the others. With -faults.full each cell runs with each hook. If a lone
// caller can send the call itself, the cell also runs that way.
func hooksFor(p *path, cell int) []hook {
	hooks, n := []hook{noHook}, uint64(cell)+tally.Seed()
	if tally.Full() || n%4 == 0 {
		hooks = append(hooks, interceptor)
	}
	if tally.Full() || p.is(encoded) || n%16 == 1 {
		hooks = append(hooks, tracer)
	}
	if p.is(sentAlone) {
		hooks = append(hooks, loneCaller)
	}
	return hooks
}

// spanCounter is a Tracer that counts spans and keeps the error of the last one.
type spanCounter struct {
	started, ended *atomic.Int32
	last           atomic.Pointer[redis.CallResult]
}

func (s *spanCounter) StartCall(ctx context.Context, _ redis.CallInfo) (context.Context, func(redis.CallResult)) {
	s.started.Add(1)
	return ctx, func(r redis.CallResult) {
		s.last.Store(&r)
		s.ended.Add(1)
	}
}

// TestRecoveryTable runs every call path against every column of faults.
func TestRecoveryTable(t *testing.T) {
	for i, p := range paths {
		for j, topology := range []string{"one server", "cluster"} {
			t.Run(p.name+"/"+topology, func(t *testing.T) {
				t.Parallel()
				for k, c := range columns {
					cluster := topology == "cluster"
					if !applies(&p, &c, cluster) {
						continue
					}
					// Cells are not subtests, which would add thousands of lines to a verbose run.
					for _, h := range hooksFor(&p, i+j+k) {
						var err error
						synctest.Test(t, func(t *testing.T) { err = runCell(t, &p, &c, cluster, h) })
						if err != nil {
							t.Errorf("%s (%s): %v", c.name, h, err)
							break
						}
					}
				}
			})
		}
	}
}

// applies reports whether the faults of c can be tested on path p in the given topology.
func applies(p *path, c *column, cluster bool) bool {
	switch {
	case !cluster && p.is(clusterOnly), c.redirects() && (!cluster || p.is(keyless)):
	case (c.timeout || c.failFast) && p.is(noCallOptions), c.cancel && p.is(async|virtual):
	case c.outage && p.is(lent) && !cluster && (c.timeout || c.failFast): // Lend dials, and takes no Timeout or FailFast
	case c.endsAtDeadline() && !p.is(byDigest|hasOlder|cached): // only these paths have a fallback request that the deadline must suppress
	case c.second && (p.is(cursor) || p.is(pipelined) && !cluster): // the reply to another request of the call ends the outage
	case c.shared && p.is(dedicated|deduplicated|virtual|fateOnly|script|ordered|keyless):
	default:
		return true
	}
	return false
}

// matches reports whether the request made of words matches pattern, which has the format of
// path.request.
func matches(pattern string, words []string) bool {
	request := strings.Join(words, "|")
	if head, tail, ok := strings.Cut(pattern, "*"); ok {
		return strings.HasPrefix(request, head) && strings.HasSuffix(request, tail)
	}
	return request == pattern
}

// isSubject recognizes every form of the path's command, also one with wrong arguments.
func (p *path) isSubject(words []string) bool {
	if p.is(deduplicated | keyless) {
		return matches(p.request, words)
	}
	name, _, _ := strings.Cut(p.request, "|")
	return slices.Contains(words, key) && (words[0] == name || words[0] == "EVAL" || words[0] == "EXPIRE")
}

// runCell makes one call on a connected client, and returns how it differs from the model.
func runCell(t *testing.T, p *path, c *column, cluster bool, h hook) error {
	d := deploy(cluster)
	defer d.close()
	d.sockets = h == loneCaller
	x, stop := connect(t, d, p)
	defer stop()
	var before, after atomic.Int32
	spans := spanCounter{started: &before, ended: &after}
	switch h {
	case loneCaller:
		for range 10 {
			require.NoError(t, errOf(x.client.Exists(x.ctx, key)))
			synctest.Wait()
		}
		time.Sleep(time.Millisecond) // so that the next call inspects the socket
	case tracer:
		x.client = x.client.WithTracer(&spans)
	case interceptor:
		x.client = x.client.WithInterceptors(redis.Interceptor{
			Before: func(ctx context.Context, _ *redis.Call) (context.Context, error) { before.Add(1); return ctx, nil },
			After:  func(context.Context, *redis.Call, error) { after.Add(1) },
		})
	}
	x.options.FailFast = c.failFast
	if c.timeout {
		x.options.Timeout = limit
	}
	var cancel context.CancelFunc
	x.ctx, cancel = context.WithCancel(context.Background())
	defer cancel()
	if c.cancel {
		time.AfterFunc(limit, cancel)
	}
	if c.outage {
		d.disconnect()
		synctest.Wait()
	}
	d.mu.Lock()
	d.isSubject, d.faults = p.isSubject, c.faults
	d.mu.Unlock()

	if c.second {
		require.ErrorIs(t, p.call(x), fdengine.ErrUnavailable)
		synctest.Wait()
		before.Store(0)
		after.Store(0)
		d.mu.Lock()
		d.sends = nil
		d.mu.Unlock()
	}
	began, aloneBefore := time.Now(), loneCalls(x.client)
	err := p.call(x)
	took := time.Since(began)
	synctest.Wait()

	d.mu.Lock()
	defer d.mu.Unlock()
	want := expect(p, c, cluster)
	var wrong []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			wrong = append(wrong, fmt.Sprintf(format, args...))
		}
	}
	check(h != loneCaller || c.outage || c.second || runtime.GOOS == "windows" || loneCalls(x.client) > aloneBefore, "the caller did not send the call itself")
	check((err != nil) == want.failed, "want failure: %v", want.failed)
	if err != nil && want.failed {
		check(fdengine.FateOf(err) == want.fate, "want the fate %q", want.fate)
		if !p.is(fateOnly | virtual) {
			check(want.class == nil || errors.Is(err, want.class), "want the class %q", want.class)
			check(!want.outage || errors.Is(err, fdengine.ErrUnavailable), "want the outage as the cause")
		}
		if !p.is(fateOnly) && (!p.is(virtual) || want.fate == fdengine.Answered) {
			e, _ := errors.AsType[*redis.ServerError](err)
			check(want.code == "" || e != nil && e.Code == want.code, "want the code %s", want.code)
		}
	}
	check(d.runs == want.runs, "%d executions, want %d", d.runs, want.runs)
	check(len(d.sends) == len(want.sends) || want.more && len(d.sends) > len(want.sends), "%d sends, want %d", len(d.sends), len(want.sends))
	for i := 0; i < len(d.sends) && len(want.sends) > 0; i++ {
		pattern := want.sends[min(i, len(want.sends)-1)]
		check(matches(pattern, d.sends[i]), "send %d is %.80q, want %.80q", i, strings.Join(d.sends[i], "|"), pattern)
	}
	check(d.detours <= len(c.faults) || p.is(watch), "%d sends went to a node that had redirected the command", d.detours)
	rejected := x.client.Stats().Engine.Rejected
	check(rejected == 0 || !c.endsAtDeadline(), "%d commands were submitted after the deadline", rejected)
	check(want.atLeast <= took && took <= want.atMost, "it took %v, want %v to %v", took, want.atLeast, want.atMost)
	lendFailed := p.is(lent) && c.outage && !cluster // Lend does not run hooks
	switch {
	case h == noHook, h == loneCaller, p.is(virtual), lendFailed:
	case h == tracer && p.is(deduplicated): // a producer also reports its batches to the tracer
		check(before.Load() > 0 && after.Load() == before.Load(), "%d spans began and %d ended", before.Load(), after.Load())
	default:
		check(before.Load() == 1 && after.Load() == 1, "the hook began %d times and ended %d", before.Load(), after.Load())
	}
	if span := spans.last.Load(); span != nil && p.is(encoded) {
		check((span.Err != nil) == want.failed, "the span ended with %v", span.Err)
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%s; the call returned: %.200v", strings.Join(wrong, "; "), err)
	}
	return nil
}

// loneCalls returns how many commands the callers of client have written themselves.
func loneCalls(client *redis.Client) (n uint64) {
	for _, master := range client.Masters() {
		n += enginehook.LoneCalls(master.Engine())
	}
	return n
}

// connect returns a caller whose client has reached the deployment. stop closes it, and checks that
// each accepted command was counted once.
func connect(t *testing.T, d *deployment, p *path) (x *caller, stop func()) {
	o := redis.Options{Addr: first, DialFunc: d.dial, CacheBytes: 1 << 20, CancelWait: -1, ReplicaReads: p.is(fromReplica)}
	o.Engine.MaxOutage = maxOutage
	if d.sockets {
		o.CacheBytes = 0
	}
	open := redis.New
	if d.cluster {
		open = redis.NewCluster
	}
	client, err := open(o)
	require.NoError(t, err)
	o.CacheBytes = 0
	x = &caller{ctx: context.Background(), client: client, dialer: &vconn.Dialer{Options: o, FindCluster: d.cluster, ErrorReplies: true}}
	if p.is(virtual) {
		require.NoError(t, x.dialed("EXISTS", key))
	} else {
		require.NoError(t, errOf(client.Exists(x.ctx, key, otherKey)))
	}
	time.Sleep(prompt + limit) // wait for the client's first check of the replicas
	return x, func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		require.NoError(t, x.dialer.Shutdown(ctx))
		require.NoError(t, client.Close())
		<-client.Done()
		s := client.Stats().Engine
		require.Equal(t, s.Accepted, s.Settled+s.Moved)
	}
}
