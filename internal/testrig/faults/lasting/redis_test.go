package lasting

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// rig is a server with three jobs, a client, and a connection that no fault closes.
type rig struct {
	*testing.T
	server *testserver.Redis
	admin  *testserver.Witness
	client *redis.Client
	log    logLines
}

func newRig(t *testing.T, maxOutage time.Duration) *rig {
	t.Parallel()
	r := &rig{T: t, server: testserver.StartRedis(t, testserver.RedisOptions{})}
	r.admin = r.server.Witness()
	r.do("ACL SETUSER app on >secret ~* &* +@all")
	r.do("XGROUP CREATE jobs workers 0 MKSTREAM")
	for range 3 {
		r.do("XADD jobs * n 1")
		r.do("RPUSH list 1")
	}
	var err error
	r.client, err = redis.New(redis.Options{
		Addr: r.server.Addr(), Username: "app", Password: "secret",
		Engine: fdengine.Options{MaxOutage: maxOutage, Logger: r.log.logger()},
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = r.client.Close(); <-r.client.Done() })
	return r
}

// do runs commands that are separated by semicolons, and returns the last reply.
func (r *rig) do(commands string) (text string) {
	for command := range strings.SplitSeq(commands, ";") {
		reply, err := r.admin.Do(strings.Fields(command)...)
		require.NoError(r, err, command)
		text = fmt.Sprint(reply)
	}
	return text
}

func (r *rig) stat(name string) (n int) {
	_, value, _ := strings.Cut(r.do("INFO stats"), name+":")
	_, err := fmt.Sscan(value, &n)
	require.NoError(r, err)
	return n
}

func (r *rig) dials() int {
	return r.stat("total_connections_received") + r.stat("rejected_connections")
}

// demote makes the server a replica that keeps its data, because its primary refuses the login.
func (r *rig) demote() {
	host, port, _ := net.SplitHostPort(testserver.StartRedis(r, testserver.RedisOptions{Password: "unknown"}).Addr())
	r.do("REPLICAOF " + host + " " + port)
}

func (r *rig) demoteStale() {
	r.do("CONFIG SET replica-serve-stale-data no")
	r.demote()
}

func (r *rig) consumer() *redis.StreamConsumer {
	c, err := redis.NewStreamConsumer(r.client, redis.StreamOptions{Stream: "jobs", Group: "workers", Name: "me", Batch: 1})
	require.NoError(r, err)
	r.Cleanup(func() { _ = r.client.Close(); _ = c.Close() }) // in this order, Close does not wait out the fault
	return c
}

func sends(commands string) func(*rig) { return func(r *rig) { r.do(commands) } }

var faults = map[string]func(*rig){
	"replica":        (*rig).demote,
	"stale replica":  (*rig).demoteStale,
	"maxmemory":      sends("CONFIG SET maxmemory 1"),
	"maxclients":     sends("CONFIG SET maxclients 1; CLIENT KILL USER app"),
	"new password":   sends("ACL SETUSER app resetpass >other; CLIENT KILL USER app"),
	"revoked rights": sends("ACL SETUSER app -@write resetchannels"),
}

func errorOf[T any](_ T, err error) error { return err }

func increment(p *redis.Pipeline) error {
	p.Incr("n")
	return nil
}

// callers has a function for each way of calling, which returns a call that can be repeated.
var callers = map[string]func(context.Context, *rig) func() error{
	"command": func(ctx context.Context, r *rig) func() error {
		return func() error { return r.client.With(redis.CallOptions{Retry: redis.RetrySets}).Set(ctx, "n", "1") }
	},
	"transaction": func(ctx context.Context, r *rig) func() error {
		return func() error { return r.client.TxPipelined(ctx, increment) }
	},
	"watch": func(ctx context.Context, r *rig) func() error {
		return func() error {
			return r.client.Watch(ctx, func(c *redis.Conn) error { return c.TxPipelined(ctx, increment) }, "n")
		}
	},
	"blocking": func(ctx context.Context, r *rig) func() error {
		return func() error { return errorOf(r.client.BLPop(ctx, time.Hour, "list")) }
	},
	"producer": func(ctx context.Context, r *rig) func() error {
		p, err := redis.NewListProducer(r.client, redis.ProducerOptions{Key: "list", Timeout: 3 * maxOutage})
		require.NoError(r, err)
		r.Cleanup(func() { _ = p.Close() })
		return func() error { return p.Push(ctx, "job") }
	},
	"framework": func(ctx context.Context, r *rig) func() error {
		var o enqueue.AsynqOptions
		o.Queue, o.Producer.Timeout = "mail", 3*maxOutage
		p, err := enqueue.NewAsynq(r.client, o)
		require.NoError(r, err)
		r.Cleanup(func() { _ = p.Close() })
		return func() error { return errorOf(p.Enqueue(ctx, enqueue.Job{Task: "send"})) }
	},
	"consumer": func(ctx context.Context, r *rig) func() error {
		c := r.consumer()
		return func() error { return errorOf(c.Reserve(ctx)) }
	},
	"subscription": func(ctx context.Context, r *rig) func() error {
		s, err := r.client.Subscribe(ctx, "news")
		require.NoError(r, err)
		r.Cleanup(func() { _ = s.Close() })
		return func() error { return s.Subscribe(ctx, rand.Text()) }
	},
}

// Under each fault, each call succeeds or fails by itself, with a certain fate and few attempts.
func TestRedisCallsEndAndBackOff(t *testing.T) {
	for faultName, inject := range faults {
		for callerName, prepare := range callers {
			t.Run(faultName+"/"+callerName, func(t *testing.T) {
				r := newRig(t, maxOutage)
				ctx := bounded(t)
				call := prepare(ctx, r)
				require.NoError(t, call())
				began := time.Now()
				dials, reads := r.dials(), r.stat("total_reads_processed")
				inject(r)
				_ = call() // may be in doubt, if it is written to a connection that has just been killed
				err := call()
				require.NoError(t, ctx.Err(), "the call did not end by itself")
				require.NotEqual(t, fdengine.MaybeExecuted, fdengine.FateOf(err), "%v", err)
				requireBackoff(t, r.dials()-dials, 15, began)
				requireBackoff(t, r.stat("total_reads_processed")-reads, 75, began)
			})
		}
	}
}
