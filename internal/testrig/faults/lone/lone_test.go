package lone

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// load makes calls, and records the fate of each INCR. Each INCR has a key of its own.
type load struct {
	t      *testing.T
	client *redis.Client
	ids    atomic.Int64
	fates  sync.Map // from key to fdengine.Fate
}

func (l *load) newKey() string { return strconv.FormatInt(l.ids.Add(1), 10) }

func (l *load) record(key string, n int64, err error) {
	if err == nil && n != 1 {
		l.t.Errorf("INCR %s returned %d", key, n)
	}
	l.fates.Store(key, fdengine.FateOf(err))
}

func (l *load) checkEcho(want, got string, err error) {
	if err == nil && got != want {
		l.t.Errorf("ECHO %.20q returned %.20q", want, got)
	}
}

// call makes one random call, which may be below or above the size limits for a lone caller.
func (l *load) call(rng *rand.Rand) {
	ctx, cancel := context.Background(), func() {}
	if rng.IntN(40) == 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(rng.IntN(300))*time.Microsecond)
	}
	defer cancel()
	key, padding := l.newKey(), rng.IntN(100)
	if rng.IntN(60) == 0 {
		padding = rng.IntN(12 << 10)
	}
	text := key + strings.Repeat("x", padding)
	switch kind := rng.IntN(100); {
	case kind < 10:
		reply, err := l.client.RunScript(ctx, incrScript, []string{key})
		n, _ := reply.Int64()
		l.record(key, n, err)
	case kind < 40:
		n, err := l.client.Incr(ctx, key)
		l.record(key, n, err)
	case kind < 75:
		got, err := l.client.Echo(ctx, text)
		l.checkEcho(text, got, err)
	case kind < 78:
		if _, err := l.client.Incr(ctx, "list"); err == nil {
			l.t.Error("INCR of a list succeeded")
		}
	case kind < 89:
		l.pipeline(ctx, l.client.TxPipeline(), text, 1+rng.IntN(12))
	default:
		l.pipeline(ctx, l.client.Pipeline(), text, 1+rng.IntN(12))
	}
}

func (l *load) pipeline(ctx context.Context, p *redis.Pipeline, text string, pairs int) {
	var checks []func()
	for range pairs {
		key := l.newKey()
		incr, echo := p.Incr(key), p.Echo(key+text)
		checks = append(checks, func() {
			l.record(key, incr.Val(), incr.Err())
			l.checkEcho(key+text, echo.Val(), echo.Err())
		})
	}
	_ = p.Exec(ctx)
	for _, check := range checks {
		check()
	}
}

// submitted is the Completion of an INCR of key.
type submitted struct {
	l   *load
	key string
}

func (s submitted) Complete(cmd fdengine.Command, err error) {
	n, _ := cmd.(*redis.Cmd).Int64()
	s.l.record(s.key, n, err)
}

// disturb makes one other call or injects one fault, after a random delay.
func (l *load) disturb(rng *rand.Rand, server *testserver.Redis, link *relay.Relay) {
	time.Sleep(time.Duration(rng.IntN(200)) * time.Microsecond)
	switch rng.IntN(10) {
	case 0:
		link.Each((*relay.Link).Cut)
	case 1:
		link.Each(func(k *relay.Link) { k.Reset(relay.Client) })
	case 2:
		if _, err := server.Do("CLIENT", "KILL", "TYPE", "normal"); err != nil {
			l.t.Error(err)
		}
	case 3:
		frozen := link.Each(func(k *relay.Link) { k.Freeze(relay.Replies) })
		time.Sleep(time.Duration(rng.IntN(4000)) * time.Microsecond)
		for _, k := range frozen {
			k.Thaw(relay.Replies)
		}
	case 4, 5:
		key := l.newKey()
		if err := l.client.Submit(context.Background(), redis.Incr(key), submitted{l, key}); err != nil {
			l.t.Error(err)
		}
	default:
		l.call(rng)
	}
}

// judge checks each recorded fate against the server's keys, and returns the number of commands
// that are in doubt.
func (l *load) judge(server *testserver.Redis) (inDoubt int) {
	witness := server.Witness()
	defer witness.Close()
	for key, fate := range l.fates.Range {
		value, err := witness.Do("GET", key.(string))
		require.NoError(l.t, err)
		switch fate {
		case fdengine.Answered:
			require.Equal(l.t, "1", value, "key %s", key)
		case fdengine.NotSent:
			require.Nil(l.t, value, "key %s", key)
		default:
			require.True(l.t, value == nil || value == "1", "key %s is %v", key, value)
			inDoubt++
		}
	}
	return inDoubt
}

func TestLoneCallerHasTrueFatesUnderFaults(t *testing.T) {
	rng := tally.Rand(0)
	eachTransport(t, func(t *testing.T, r rig) {
		// Each round first makes calls until the caller uses the connection itself, which takes more
		// calls on a slow machine. The disturbance then runs concurrently with the next calls.
		l := &load{t: t, client: r.client}
		alone := func() uint64 { return loneCalls(r.client) }
		for round := range tally.Count(60, 2000) {
			for before, calls := alone(), 0; alone() < before+10; calls++ {
				require.Less(t, calls, 20_000, "round %d has too few lone calls", round)
				l.call(rng)
			}
			var wg sync.WaitGroup
			own := rand.New(rand.NewPCG(rng.Uint64(), 0))
			wg.Go(func() { l.disturb(own, r.server, r.link) })
			for range rng.IntN(20) {
				l.call(rng)
			}
			wg.Wait()
		}
		_, err := r.client.Shutdown(t.Context())
		require.NoError(t, err)
		s := r.client.Stats().Engine
		require.Equal(t, s.Accepted, s.Settled)
		t.Logf("%d of %d commands were sent alone, on %d connections; %d INCRs are in doubt", alone(), s.Sent, s.Sessions, l.judge(r.server))
	})
}
