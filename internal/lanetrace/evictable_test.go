package lanetrace

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOnlyAPolicyThatCanEvictTheQueueRefusesIt(t *testing.T) {
	for _, c := range []struct {
		maxmemory, policy string
		ttl               bool
		want              *Evictable
	}{
		{"100", "allkeys-lru", false, &Evictable{}},
		{"100", "volatile-lru", true, &Evictable{Volatile: true}},
		{"100", "volatile-lru", false, nil},
		{"100", "noeviction", true, nil},
		{"0", "allkeys-lru", true, nil},
	} {
		info := "# Memory\r\nmaxmemory:" + c.maxmemory + "\r\nmaxmemory_policy:" + c.policy + "\r\nmem_allocator:jemalloc-5.3.0\r\n"
		policy := PolicyOf(info)
		require.Equal(t, c.want, policy.Refusal(func() bool { return c.ttl }), "%+v", c)
		if c.policy == "noeviction" {
			require.Empty(t, policy)
		}
	}
}
