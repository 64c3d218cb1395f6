package failover

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// badMember kills the primary of a list in which one replica has another password. Calls must wait
// for the promotion of the other replica.
func (r *rig) badMember() {
	all := testserver.StartNodes(r, 2, durable...)
	primary, replica := all[0], all[1]
	for i, password := range []string{"pw", "pw", "other"} {
		all[i].Text("ACL", "SETUSER", "app", "on", ">"+password, "+@all", "~*", "&*")
		r.options.Addrs = append(r.options.Addrs, all[i].Addr())
	}
	r.options.Username, r.options.Password = "app", "pw"
	r.nodes = func() []*testserver.Redis { return all[:2] }
	r.holds = func(*caller) []*testserver.Redis { return all[1:2] }
	r.connect(redis.New)
	r.begin(single)
	require.NoError(r, primary.Replicated(2)) // the bad member alone may have confirmed the keys of the scans
	r.fault(func() {
		primary.Crash()
		// Two permanent errors in a row would fail the waiting calls.
		require.Eventually(r, func() bool { return r.clients[0].Stats().Engine.LeaseErrors > 3 }, time.Minute, time.Millisecond)
		replica.Text("REPLICAOF", "NO", "ONE")
	})
	r.end()
	require.Zero(r, r.refused.Load())
}
