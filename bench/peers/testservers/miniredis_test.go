// Package testservers_test runs the client against servers that applications use in their tests.
package testservers_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var bg = context.Background()

func connect(t *testing.T, o redis.Options) *redis.Client {
	c, err := redis.New(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

func TestFieldExpiry(t *testing.T) {
	queue := func(p *redis.Pipeline, ttl time.Duration) error {
		set, left := p.HExpire("h", ttl, "f"), p.HTTL("h", "f")
		if err := p.Exec(bg); err != nil {
			return err
		}
		require.Equal(t, []int64{1}, set.Val())
		require.GreaterOrEqual(t, left.Val()[0].Value, ttl, "the pipeline keeps its order")
		return nil
	}
	for name, expire := range map[string]func(*redis.Client, time.Duration) error{
		"HExpire": func(c *redis.Client, ttl time.Duration) error { return errOf(c.HExpire(bg, "h", ttl, "f")) },
		"HExpireWithArgs": func(c *redis.Client, ttl time.Duration) error {
			return errOf(c.HExpireWithArgs(bg, "h", ttl, redis.HExpireArgs{NX: true}, "f"))
		},
		"Pipeline":   func(c *redis.Client, ttl time.Duration) error { return queue(c.Pipeline(), ttl) },
		"TxPipeline": func(c *redis.Client, ttl time.Duration) error { return queue(c.TxPipeline(), ttl) },
		"Timeout": func(c *redis.Client, ttl time.Duration) error {
			return queue(c.With(redis.CallOptions{Timeout: time.Minute}).Pipeline(), ttl)
		},
		"FailFast": func(c *redis.Client, ttl time.Duration) error {
			return queue(c.With(redis.CallOptions{FailFast: true}).TxPipeline(), ttl)
		},
		"Watch": func(c *redis.Client, ttl time.Duration) error {
			return c.Watch(bg, func(tx *redis.Conn) error { return queue(tx.TxPipeline(), ttl) }, "h")
		},
		"Lend": func(c *redis.Client, ttl time.Duration) error {
			conn, err := c.Lend(bg)
			require.NoError(t, err)
			defer conn.Close()
			return queue(conn.Pipeline(), ttl)
		},
		"Doer": func(c *redis.Client, ttl time.Duration) error {
			return queue(redis.Typed(struct{ redis.Doer }{c}).Pipeline(), ttl)
		},
	} {
		for ttl, want := range map[time.Duration]time.Duration{time.Minute: time.Minute, 1500 * time.Millisecond: 2 * time.Second} {
			for mode, open := range modes {
				m := miniredis.RunT(t)
				m.HSet("h", "f", "v")
				c, err := open(redis.Options{Addr: m.Addr()})
				require.NoError(t, err)
				require.NoError(t, errors.Join(expire(c, ttl), c.Close()), "%s %s", mode, name)
				<-c.Done()
				m.FastForward(want - time.Millisecond)
				require.Equal(t, "v", m.HGet("h", "f"), name)
				m.FastForward(time.Millisecond)
				require.Empty(t, m.HGet("h", "f"), name)
			}
		}
	}
}

var modes = map[string]func(redis.Options) (*redis.Client, error){
	"New": redis.New, "NewCluster": redis.NewCluster,
	"Open": func(o redis.Options) (*redis.Client, error) { return redis.Open(bg, o) },
}

// Unlike Redis, miniredis runs the rest of a transaction after it has refused a command. The error
// must still identify that command.
func TestTxErrorIdentifiesUnknownCommand(t *testing.T) {
	p := connect(t, redis.Options{Addr: miniredis.RunT(t).Addr()}).TxPipeline()
	before := p.Incr("n")
	missing := p.Do("LCS", "a", "b")
	after := p.Incr("n")
	var failed *redis.TxError
	require.ErrorAs(t, p.Exec(bg), &failed)
	require.Equal(t, 1, failed.Index)
	require.False(t, failed.Aborted)
	require.ErrorContains(t, missing.Err(), "unknown command `LCS`")
	require.Equal(t, []int64{1, 2}, []int64{before.Val(), after.Val()})
}

func errOf[T any](_ T, err error) error { return err }

func TestClientFallsBackToOlderCommands(t *testing.T) {
	m := miniredis.RunT(t)
	m.Server().SetPreHook(func(p *server.Peer, name string, _ ...string) bool {
		lacks := strings.HasPrefix(name, "PEXPIRE") || strings.HasSuffix(name, "_RO") || name == "HEXPIREAT"
		if lacks {
			p.WriteError("ERR unknown command '" + name + "'")
		}
		return lacks
	})
	c, at := connect(t, redis.Options{Addr: m.Addr()}), time.Unix(4e9, 0)
	m.SetTime(at.Add(-time.Hour))
	require.NoError(t, c.Set(bg, "k", "v"))
	require.NoError(t, errOf(c.Expire(bg, "k", time.Minute)))
	require.Equal(t, time.Minute, m.TTL("k"))
	require.NoError(t, errOf(c.ExpireAt(bg, "k", at)))
	got, err := c.ExpireTime(bg, "k")
	require.NoError(t, err)
	require.Equal(t, at, got)

	require.NoError(t, errOf(c.GeoAdd(bg, "g", redis.GeoLocation{Name: "a", Longitude: 13, Latitude: 38})))
	near, err := c.GeoRadius(bg, "g", 13, 38.1, redis.GeoRadiusQuery{Radius: 50})
	require.NoError(t, err)
	require.Len(t, near, 1)
	require.InDeltaSlice(t, []float64{11.1, 13, 38}, []float64{near[0].Dist, near[0].Longitude, near[0].Latitude}, 0.1)

	require.ErrorContains(t, errOf(c.HExpireAt(bg, "h", at, "f")), "HPEXPIREAT")
	require.ErrorContains(t, c.Do(bg, redis.NewCmd("PEXPIRE", "k", 1)), "unknown command", "a Cmd is sent as it is")
}

// A call must fail at once if the server lacks a required feature. MaxOutage is unlimited here, so
// a client that treated the error as temporary would keep redialing.
func TestMissingFeatureFailsAtOnce(t *testing.T) {
	m, mute := miniredis.RunT(t), miniredis.RunT(t)
	mute.Server().SetPreHook(func(p *server.Peer, name string, _ ...string) bool {
		if name == "HELLO" { // whose reply would tell the role
			p.WriteError("ERR unknown command 'HELLO'")
		}
		return name == "HELLO"
	})
	for want, o := range map[string]redis.Options{
		"CLIENT TRACKING, which client-side caching (CacheBytes": {Addr: m.Addr(), CacheBytes: 1 << 20},
		"lacks ROLE":     {Addrs: []string{mute.Addr()}},
		"lacks SENTINEL": {Addrs: []string{m.Addr()}, MasterName: "m"},
	} {
		o.Engine.MaxOutage = -1
		ctx, cancel := context.WithTimeout(bg, time.Minute)
		err := connect(t, o).Set(ctx, "k", "v")
		require.NoError(t, ctx.Err())
		cancel()
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.ErrorContains(t, err, want)
	}
}

// A program that takes its addresses from configuration has a list of one in its tests.
func TestAListOfOneAddressWorksOnMiniredis(t *testing.T) {
	for _, protocol := range []int{0, 2} {
		m := miniredis.RunT(t)
		o := redis.Options{Addrs: []string{m.Addr()}, Protocol: protocol}
		o.Engine.MaxOutage = 3 * time.Second
		opened, err := redis.Open(bg, o)
		require.NoError(t, err)
		defer func() { _ = opened.Close(); <-opened.Done() }()

		for _, c := range []*redis.Client{connect(t, o), opened} {
			require.NoError(t, errOf(c.RPush(bg, "l", "a", "b")))
			require.NoError(t, errOf(c.BLPop(bg, time.Second, "l")))
		}
		left, err := m.List("l")
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, left)
	}
}

func TestClientFeaturesWorkOnMiniredis(t *testing.T) {
	m := miniredis.RunT(t)
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	for _, o := range []redis.Options{{Addr: m.Addr(), ReplicaReads: true}, {Addr: m.Addr(), Protocol: 2}} {
		c, err := redis.Open(ctx, o)
		require.NoError(t, err)
		require.NoError(t, errors.Join(c.SetEx(ctx, "k", "v", time.Minute), errOf(c.Get(ctx, "k")), c.Close()))
		<-c.Done()
	}
	c := connect(t, redis.Options{Addr: m.Addr()})
	cluster, err := redis.NewCluster(redis.Options{Addrs: []string{m.Addr()}})
	require.NoError(t, err)
	require.NoError(t, errors.Join(cluster.Set(ctx, "k", "v"), errOf(cluster.HExpire(ctx, "h", time.Minute, "f")), cluster.Close()))
	<-cluster.Done()
	script := redis.NewScript("return 1")
	require.NoError(t, errOf(c.RunScript(ctx, script, nil)))
	require.NoError(t, errOf(c.RunScript(ctx, script.ReadOnly(), nil)))
	require.NoError(t, errOf(c.RPush(ctx, "l", "v")))
	require.NoError(t, errOf(c.BLPop(ctx, time.Second, "l")))

	list, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "l"})
	require.NoError(t, err)
	require.NoError(t, errors.Join(list.Push(ctx, "v"), list.Close()))
	stream, err := redis.NewStreamProducer(c, redis.ProducerOptions{Key: "s"})
	require.NoError(t, err)
	require.NoError(t, errors.Join(errOf(stream.Add(ctx, "f", "v")), stream.Close()))

	consumer, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "s", Group: "g", Name: "n"})
	require.NoError(t, err)
	job, err := consumer.Reserve(ctx)
	require.NoError(t, err)
	require.NoError(t, job.Touch(ctx))
	require.NoError(t, job.Release(ctx))
	job, err = consumer.Reserve(ctx)
	require.NoError(t, err)
	require.NoError(t, errors.Join(job.Delete(ctx), consumer.Close()))
}

// The test mocks a module's cursor command, because the real test servers have no modules.
func TestLostCursorReadIsNotReplayed(t *testing.T) {
	for name, wantRuns := range map[string]int32{"FT.CURSOR": 1, "FT.SEARCH": 2} {
		for _, virtual := range []bool{false, true} {
			m := miniredis.RunT(t)
			var runs atomic.Int32
			m.Server().SetPreHook(func(p *server.Peer, cmd string, _ ...string) bool {
				switch {
				case cmd == "COMMAND":
					p.WriteRaw("*1\r\n*6\r\n+" + name + "\r\n:-2\r\n*1\r\n+readonly\r\n:0\r\n:0\r\n:0\r\n")
				case cmd != name:
					return false
				case runs.Add(1) == 1:
					p.Close()
				default:
					p.WriteOK()
				}
				return true
			})
			o := redis.Options{Addr: m.Addr()}
			d := new(vconn.Dialer)
			cmd := redis.NewCmd(name, "READ", "index", 1)
			if virtual {
				o.DialFunc = d.DialContext
				// Disable the client's retries, so that only vconn.Dialer can resend.
				cmd.WithClass(fdengine.NoRetry)
			}
			err := connect(t, o).Do(bg, cmd)
			require.NoError(t, d.Close())
			require.Equal(t, wantRuns, runs.Load(), "%s %v", name, virtual)
			require.Equal(t, wantRuns == 1, err != nil, "%v", err)
		}
	}
}
