package rotation

import (
	"bytes"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// deployments start servers, and return them with the options of a client. Each primary has a replica.
var deployments = map[string]func(*testing.T) ([]*testserver.Redis, redis.Options){
	"server": func(t *testing.T) ([]*testserver.Redis, redis.Options) {
		primary, replica := testserver.StartReplicated(t)
		return []*testserver.Redis{primary, replica}, redis.Options{Addr: primary.Addr()}
	},
	"cluster": func(t *testing.T) ([]*testserver.Redis, redis.Options) {
		c := testserver.StartCluster(t)
		return c.Nodes, redis.Options{Addrs: c.Addrs()}
	},
}

func TestRotation(t *testing.T) {
	for deployment, start := range deployments {
		for kind, newSource := range sources {
			if deployment == "cluster" && kind != "prompt" && !tally.Full() {
				continue
			}
			t.Run(deployment+"/"+kind, func(t *testing.T) {
				t.Parallel()
				servers, o := start(t)
				tokens := &issuer{t: t, servers: servers, period: time.Duration(tally.Count(600, 2000)) * time.Millisecond}
				tokens.issue()
				o.Login = newSource(tokens)
				run(t, tokens, o)
			})
		}
	}
}

func run(t *testing.T, tokens *issuer, o redis.Options) {
	log := new(lockedBuffer)
	o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})))
	withReplicas, resp2 := o, o
	withReplicas.ReplicaReads = true
	withReplicas.CacheBytes = 1 << 20
	resp2.Protocol = 2
	dialer := &vconn.Dialer{Options: o, FindCluster: true}
	t.Cleanup(func() { _ = dialer.Close() })
	virtual := redis.Options{Addr: "virtual:6379", DialFunc: dialer.DialContext}

	var loads []*load
	for name, o := range map[string]redis.Options{"direct": withReplicas, "resp2": resp2, "virtual": virtual} {
		c, err := redis.Open(t.Context(), o)
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close(); <-c.Done() })
		loads = append(loads, startLoad(t, name, c))
	}
	for range tally.Count(3, 30) {
		tokens.rotate()
	}
	for _, l := range loads {
		l.finish()
		assert.Zero(t, l.client.Stats().Engine.Cuts, l.name)
	}
	assert.NotContains(t, log.String(), "secret-token")
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
