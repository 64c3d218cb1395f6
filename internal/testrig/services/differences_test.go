package services

import (
	"crypto/tls"
	"crypto/x509"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// The replies to CLIENT ID.
const answered, denied, unknown = "", "NOPERM this user has no permissions", "ERR unknown command 'CLIENT'"

// Only a cluster that lacks CLIENT ID gets smaller batches, even of jobs that precede the first handshake.
func TestBatchesBeforeTheFirstHandshake(t *testing.T) {
	t.Parallel()
	usual := []int{500, 1000}
	narrow := append([]int{5, 10}, slices.Repeat([]int{99}, 15)...)
	for name, c := range map[string]struct {
		cluster, routed bool
		id              string
		jobs            []int // of each request, ascending
	}{
		"server":               {false, false, answered, usual},
		"proxy":                {false, false, unknown, usual},
		"cluster":              {true, true, answered, usual},
		"restricted user":      {true, true, denied, usual},
		"serverless":           {true, true, unknown, narrow},
		"serverless, with New": {true, false, unknown, narrow},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			var jobs []int
			queued := make(chan struct{})
			s := Imitation{Cluster: c.cluster, Rule: func(r *Request) {
				select {
				case <-queued:
				case <-t.Context().Done():
				}
				mu.Lock()
				defer mu.Unlock()
				if r.Name == "CLIENT ID" {
					r.Refusal = c.id
				} else if r.Name == "EVAL" && len(r.Words) > 40 {
					jobs = append(jobs, len(r.Words)/40)
				}
			}}.Start(t)
			newClient := redis.New
			if c.routed {
				newClient = redis.NewCluster
			}
			client, err := newClient(s.options())
			require.NoError(t, err)
			defer closeClient(client)
			p, err := redis.NewStreamProducer(client, redis.ProducerOptions{Key: "q", Lanes: 3})
			require.NoError(t, err)
			require.NoError(t, produce(t, s, 1500, func(i int, done func(error)) error {
				if i == 1499 {
					defer close(queued)
				}
				return p.AddAsync(t.Context(), func(_ string, err error) { done(err) }, wide(i)...)
			}, "XLEN", "q"))
			mu.Lock()
			defer mu.Unlock()
			slices.Sort(jobs)
			require.Equal(t, c.jobs, jobs)
		})
	}
}

func TestOnlyAProvenServerGetsTransactions(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]int32{answered: 1, denied: 1, unknown: 0} {
		var pushes atomic.Int32
		s := Imitation{Rule: func(r *Request) {
			if r.Name == "CLIENT ID" {
				r.Refusal = id
			} else if r.Name == "RPUSH" && r.inMulti {
				pushes.Add(1)
			}
		}}.Start(t)
		p, err := redis.NewListProducer(open(t, s.options()), redis.ProducerOptions{Key: "q"})
		require.NoError(t, err)
		require.NoError(t, p.Push(bounded(t), strings.Repeat("x", 2000)))
		require.Equal(t, want, pushes.Load(), id)
		require.EqualValues(t, 1, s.Ask("LLEN", "q"))
	}
}

func TestScriptsMeanTheSameInBothLuas(t *testing.T) {
	t.Parallel()
	for _, s := range []*Service{Imitation{Rule: func(*Request) {}}.Start(t), Dragonfly(t)} {
		c := open(t, s.options())
		producer := func(source string) *redis.ScriptProducer {
			p, err := redis.NewScriptProducer(c, redis.NewScript(source), redis.ProducerOptions{Key: "q"})
			require.NoError(t, err)
			return p
		}
		for value, want := range map[string]int64{
			"2/2": 1, "6/2": 3, "7/2": 3, "-7/2": -3, "-1/2": 0, "2^53": 1 << 53, "0/0": math.MinInt64, "1e300": math.MinInt64,
		} {
			reply, err := producer("return "+value).Run(bounded(t), nil)
			require.NoError(t, err, value)
			got, err := reply.Int64()
			require.NoError(t, err, value)
			require.Equal(t, want, got, value)
		}
		for _, invalid := range []string{"return (", "end, function()"} {
			require.ErrorContains(t, producer(invalid).Check(bounded(t)), "user_script:1:")
		}
	}
}

func TestCertificateErrorOfANodeNamesTheRemedy(t *testing.T) {
	t.Parallel()
	o := AzureCluster(t).options()
	o.TLS.ServerName = ""
	err := open(t, o).Set(bounded(t), "k", "v")
	require.ErrorContains(t, err, "TLS.ServerName")
	require.ErrorAs(t, err, new(*tls.CertificateVerificationError))
	require.ErrorAs(t, err, new(x509.HostnameError))
}

// One client's bare HELLO must not change the protocol of those that share its connection.
func TestBareHelloOnAVirtualConnection(t *testing.T) {
	t.Parallel()
	s := Dragonfly(t)
	d := &vconn.Dialer{Options: s.options()}
	defer d.Close()
	connect := func() func(words ...string) string {
		conn, err := d.DialContext(bounded(t), "tcp", s.Addr)
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		replies := framesOf(conn)
		return func(words ...string) string {
			_, err := conn.Write(encode(words))
			require.NoError(t, err)
			require.True(t, replies.Scan())
			return replies.Text()
		}
	}
	one, bystander := connect(), connect()
	one("HELLO", "3")
	bystander("HELLO", "3")
	for _, commands := range []string{"HELLO", "MULTI HELLO EXEC"} {
		for command := range strings.FieldsSeq(commands) {
			one(command)
		}
		require.Equal(t, "%0\r\n", bystander("HGETALL", "h"), commands)
	}
}
