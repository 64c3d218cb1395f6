package redis

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

func setAppPassword(password string, servers ...*testserver.Redis) {
	for _, s := range servers {
		s.Text("ACL", "SETUSER", "app", "on", "resetpass", ">"+password, "+@all", "~*", "&*")
	}
}

// expiredCertificates is a set of addresses whose dials fail as with an expired certificate.
type expiredCertificates struct{ sync.Map }

func (e *expiredCertificates) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if _, expired := e.Load(addr); expired {
		return nil, &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}}
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func TestSubscriptionsOutliveABadMaster(t *testing.T) {
	topologyTest(t)
	nodes, _ := stableCluster(t, "--notify-keyspace-events", "E$")
	var expired expiredCertificates
	for name, spoil := range map[string]func(*testserver.Redis){
		"password":    func(s *testserver.Redis) { setAppPassword("other", s) },
		"certificate": func(s *testserver.Redis) { expired.Store(s.Addr(), true) },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			mend := func() { expired.Clear(); setAppPassword("pw", nodes.Nodes...) }
			mend()
			o := Options{Addrs: nodes.Addrs(), Username: "app", Password: "pw", DialFunc: expired.dial}
			client := clientFactory(t, NewCluster, o)
			c := client()
			require.NoError(t, c.Ping(ctx))
			o.Engine.MaxOutage = 2 * time.Second
			events, err := clientFactory(t, NewCluster, o)().Subscribe(ctx, "__keyevent@0__:set")
			require.NoError(t, err)
			awaitEvent := func(key string) {
				nodes.Master(int(cluster.Slot([]byte(key)))).Text("SET", key, "v")
				for m, err := events.Receive(ctx); string(m.Payload) != key; m, err = events.Receive(ctx) {
					require.NoError(t, err)
				}
			}

			bad := nodes.Master(0)
			spoil(bad)
			bad.Text("CLIENT", "KILL", "TYPE", "pubsub")
			_, err = c.Subscribe(ctx, "news")
			require.NoError(t, err)
			for reports := 0; reports < 2; { // the second report of the outage comes after any grace period
				m, err := events.Receive(ctx)
				require.NoError(t, err)
				require.False(t, pool.IsPermanent(m.Missed.Cause))
				if errors.Is(m.Missed.Cause, fdengine.ErrUnavailable) {
					reports++
				}
			}
			awaitEvent("a") // on the last master
			mend()
			require.Eventually(t, func() bool {
				return bad.Text("PUBSUB", "NUMSUB", "__keyevent@0__:set") == "[__keyevent@0__:set 1]"
			}, time.Minute, 10*time.Millisecond)
			awaitEvent("b") // on the first

			for _, n := range nodes.Nodes {
				spoil(n)
			}
			_, err = c.Subscribe(ctx, "news")
			require.True(t, pool.IsPermanent(err), "%v", err)
			bad.Text("CLIENT", "KILL", "TYPE", "pubsub")
			for err = nil; err == nil; {
				_, err = events.Receive(ctx)
			}
			require.True(t, pool.IsPermanent(err), "%v", err)
			require.NoError(t, ctx.Err())
		})
	}
}

func TestSubscriptionWaitsForARenewedCertificate(t *testing.T) {
	topologyTest(t)
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var expired expiredCertificates
	c := connect(t, Options{Addr: s.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		defer expired.Clear()
		return expired.dial(ctx, network, addr)
	}})
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	sub, err := c.Subscribe(ctx, "news")
	require.NoError(t, err)
	expired.Store(s.Addr(), true)
	s.Text("CLIENT", "KILL", "TYPE", "pubsub")
	m, err := sub.Receive(ctx)
	require.NoError(t, err)
	require.NotNil(t, m.Missed)
	require.Equal(t, 1, s.Int("PUBLISH", "news", "m"))
}

// The state of a replica's link must be known even if INFO is denied.
func TestBadPrimaryIsPermanentOnlyWhileFollowed(t *testing.T) {
	topologyTest(t)
	primary, replica := replicatedPair(t)
	awaitRole(t, replica, "master_link_status:up") // Valkey 9 counts a replica for WAIT before that
	setAppPassword("pw", replica)
	replica.Text("ACL", "SETUSER", "app", "-info")
	ping := func() error {
		c := connect(t, Options{Addrs: []string{primary.Addr(), replica.Addr()}, Username: "app", Password: "pw"})
		var err error
		require.Eventually(t, func() bool {
			err = c.Do(bg, Ping().FailFast())
			return errors.Is(err, cluster.ErrClusterNotReady) // the replica has answered
		}, time.Minute, 10*time.Millisecond)
		require.ErrorContains(t, err, "WRONGPASS")
		return err
	}
	require.True(t, pool.IsPermanent(ping()))
	primary.Text("ACL", "SETUSER", "default", "-psync", "-sync")
	primary.Text("CLIENT", "KILL", "TYPE", "replica")
	awaitRole(t, replica, "master_link_status:down")
	require.False(t, pool.IsPermanent(ping()))
}
