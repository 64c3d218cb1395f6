package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/pool"
)

var errPassword = errors.New("wrong password")

func failedHandshake(addr string, err error) error {
	return &pool.DialError{Addr: addr, Phase: pool.PhaseHandshake, Err: err}
}

// A member's refusal is only text, unless no other member can become the primary.
func TestMastersWaitsBesideARefusingMember(t *testing.T) {
	refusal := pool.Permanent(errPassword)
	for name, test := range map[string]struct {
		bad       error
		role      cluster.Role // of the other member
		err       error        // of the other member
		permanent bool
	}{
		"an election":           {bad: refusal},
		"rotating credentials":  {bad: errPassword},
		"the other is down":     {bad: refusal, err: errRefused},
		"its replica is cut":    {bad: refusal, role: cluster.Role{Master: "bad:1", LinkDown: true}},
		"it is a Raft leader":   {bad: refusal, role: cluster.Role{Master: "bad:1", Term: 2}},
		"its replica is linked": {bad: refusal, role: cluster.Role{Master: "bad:1"}, permanent: true},
		"both refuse":           {bad: refusal, err: refusal, permanent: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				role, failure := cluster.Role{Primary: true}, error(nil)
				ask := func(_ context.Context, addr string) (cluster.Role, error) {
					if addr == "bad:1" {
						return cluster.Role{}, failedHandshake(addr, test.bad)
					}
					return role, failure
				}
				m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"bad:1", "other:1"}, Ask: ask})
				defer m.Close()
				_, err := m.Find(t.Context(), true)
				require.NoError(t, err)
				role, failure = test.role, test.err
				_, err = m.Find(t.Context(), true)
				require.ErrorContains(t, err, errPassword.Error())
				require.Equal(t, test.permanent, pool.IsPermanent(err))
				require.Equal(t, test.permanent, errors.Is(err, errPassword))
			})
		})
	}
}

func TestRefresherLooksBeyondARefusingSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusing := "bcdef"
		ask := func(_ context.Context, addr string) (cluster.Topology, error) {
			if strings.Contains(refusing, addr[:1]) {
				return cluster.Topology{}, failedHandshake(addr, pool.Permanent(errPassword))
			}
			return cachedTopology("a,b,c=0-99 d,e,f=100-16383"), nil
		}
		r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: []string{"a:1"}, Ask: ask})
		defer r.Close()
		for range 40 {
			_, err := r.Wait(t.Context())
			require.NoError(t, err)
		}
		refusing += "a"
		_, err := r.Wait(t.Context())
		require.True(t, pool.IsPermanent(err), "%v", err)
	})
}
