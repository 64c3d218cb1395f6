package lone

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var incrScript = redis.NewScript("return redis.call('INCR', KEYS[1])")

// incrementing returns a function that increments key with a plain command.
func incrementing(c *redis.Client, key string) func() error {
	return func() error { return errorOf(c.Incr(context.Background(), key)) }
}

func TestTransactionsAndScriptsUseTheConnection(t *testing.T) {
	eachTransport(t, func(t *testing.T, r rig) {
		ctx := t.Context()
		run := func(s *redis.Script) func(string) error {
			return func(key string) error { return errorOf(r.client.RunScript(ctx, s, []string{key})) }
		}

		for name, incr := range map[string]func(key string) error{
			"Tx": func(key string) error { return r.client.Do(ctx, redis.NewTx(redis.Incr(key))) },
			"TxPipeline": func(key string) error {
				p := r.client.TxPipeline()
				p.Incr(key)
				return p.Exec(ctx)
			},
			"script":       run(incrScript),
			"AllowReplay":  run(incrScript.AllowReplay()),
			"RefusedWhole": run(incrScript.RefusedWhole()),
		} {
			t.Run(name, func(t *testing.T) {
				require.NoError(t, incr(name)) // loads the script, with a plain command
				calls := 1
				untilLone(t, r.client, func() error { calls++; return incr(name) })
				require.Equal(t, calls, r.server.Int("GET", name))
			})
		}
	})
}

// usersTx records the goroutine that decodes its reply.
type usersTx struct {
	*redis.Tx
	decoder uint64
}

func (u *usersTx) DecodeReply(r fdengine.Reply) error {
	u.decoder = goroutine.ID()
	return u.Tx.DecodeReply(r)
}

func TestATypeThatEmbedsATxIsDecodedByTheReader(t *testing.T) {
	client := connect(t, redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()})
	for range 20 {
		untilLone(t, client, incrementing(client, "warm"))
		tx := &usersTx{Tx: redis.NewTx(redis.Incr("n"))}
		require.NoError(t, client.Do(t.Context(), tx))
		require.NotContains(t, []uint64{0, goroutine.ID()}, tx.decoder)
	}
}

func TestAGateSeesTheCallersOwnCommand(t *testing.T) {
	var seen fdengine.Command
	o := redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()}
	o.Engine.Gate = func(_ context.Context, cmd fdengine.Command) error { seen = cmd; return nil }
	client := connect(t, o)

	for _, cmd := range []fdengine.Command{redis.NewTx(redis.Incr("n")), redis.RefusedWhole{Cmd: incrScript.Eval([]string{"n"})}} {
		untilLone(t, client, func() error { return client.Do(t.Context(), cmd) })
		require.True(t, seen == cmd, "the Gate got a %T", seen)
	}
}

func TestALoneTransactionKeepsItsErrors(t *testing.T) {
	eachTransport(t, func(t *testing.T, r rig) {
		for aborted, bad := range map[bool]*redis.Cmd{true: redis.NewCmd("GET", "n", "surplus"), false: redis.Incr("list")} {
			asLoneCaller(t, r.client, incrementing(r.client, "warm"), func() {
				err := r.client.Do(t.Context(), redis.NewTx(redis.Incr("n"), bad, redis.Incr("n")))

				e, ok := errors.AsType[*redis.TxError](err)
				require.True(t, ok, err)
				require.Equal(t, redis.TxError{Index: 1, Aborted: aborted, Err: e.Err}, *e)
				require.Equal(t, aborted, r.server.Int("DEL", "n") == 0)
			})
		}
	})
}

// The large value spreads the replies over several reads, and over several TLS records.
func TestACutWithinTheRepliesOfALoneTransaction(t *testing.T) {
	eachTransport(t, func(t *testing.T, r rig) {
		large := strings.Repeat("v", 100_000)
		r.server.Text("SET", "large", large)
		warmUp := incrementing(r.client, "warm")

		for i, offset := range []int64{1, 5, 9, 14, 23, 27, 31, 20_000, 99_000} {
			cut := func(k *relay.Link) { k.Lanes(relay.Replies)[0].CutAfter(offset, memnet.Cut{Reset: i%2 == 1}) }

			asLoneCaller(t, r.client, warmUp, func() {
				r.link.Each(cut)
				err := r.client.Do(t.Context(), redis.NewTx(redis.Incr("n"), redis.Get("large")))
				require.ErrorIs(t, err, fdengine.ErrMaybeExecuted, "offset %d", offset)
				require.Equal(t, 1, r.server.Int("GETDEL", "n"))
			})

			asLoneCaller(t, r.client, warmUp, func() {
				sessions := r.client.Stats().Engine.Sessions
				r.link.Each(cut)
				get := redis.Get("large")
				require.NoError(t, r.client.Do(t.Context(), redis.NewTx(redis.Set("k", "v"), get).AllowReplay()))

				got, err := get.Text()
				require.NoError(t, err)
				require.Equal(t, large, got)
				require.Equal(t, sessions+1, r.client.Stats().Engine.Sessions)
			})
		}
	})
}

// The redirect follows the replies to MULTI and to a command without a key.
func TestARedirectWithinTheRepliesOfALoneTransaction(t *testing.T) {
	servers := testserver.StartCluster(t)
	from := servers.Master(int(cluster.Slot([]byte("warm"))))
	to := servers.Nodes[0]
	if to == from {
		to = servers.Nodes[1]
	}

	keys := 0
	nextKey := func() (key string, slot int) {
		for {
			keys++
			key = fmt.Sprint("key", keys)
			slot = int(cluster.Slot([]byte(key)))
			if servers.Master(slot) == from {
				return key, slot
			}
		}
	}

	for _, code := range []string{"MOVED", "ASK"} { // ASK is last, since it leaves its slot migrating
		// A pause of the machine can end the reader's rest, or let the client learn of the move.
		for tries, reached := 0, false; !reached; tries++ {
			require.Less(t, tries, 20, "no lone transaction got %s", code)
			client := connectWith(t, redis.NewCluster, redis.Options{Addrs: servers.Addrs()})
			untilLone(t, client, incrementing(client, "warm"))

			key, slot := nextKey()
			if code == "MOVED" {
				servers.MoveSlots(slot, slot, from, to)
			} else {
				to.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
				from.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
			}
			from.Text("CONFIG", "RESETSTAT")
			to.Text("CONFIG", "RESETSTAT")

			untilLone(t, client, incrementing(client, "warm"))
			before := loneCalls(client)
			require.NoError(t, client.Do(t.Context(), redis.NewTx(redis.NewCmd("ECHO", "first"), redis.Incr(key))))
			require.Contains(t, to.Text("INFO", "commandstats"), "cmdstat_incr:calls=1,")
			require.Zero(t, from.Int("CLUSTER", "COUNTKEYSINSLOT", strconv.Itoa(slot)))

			redirected := strings.Contains(from.Text("INFO", "errorstats"), "errorstat_"+code)
			reached = redirected && loneCalls(client) > before
		}
	}
}
