package cluster_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

// The expected slots are the replies of redis-server 7.0.15 to CLUSTER KEYSLOT.
func TestSlotMatchesRedisKeyslot(t *testing.T) {
	for key, want := range map[string]uint16{
		"":                     0,
		"123456789":            12739,
		"foo":                  12182,
		"{user1000}.following": 3443,
		"{user1000}.followers": 3443,
		"user1000":             3443,
		"foo{}{bar}":           8363,
		"foo{{bar}}zap":        4015,
		"foo{bar}{zap}":        5061,
		"bar":                  5061,
	} {
		require.Equal(t, want, cluster.Slot([]byte(key)), "%q", key)
	}
}

func TestSlotMatchesBitwiseCRC(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		key := make([]byte, random.IntN(40))
		for i := range key {
			key[i] = byte(random.Uint32())
		}
		tagged := string(key)
		if _, behind, ok := strings.Cut(tagged, "{"); ok {
			if tag, _, closed := strings.Cut(behind, "}"); closed && tag != "" {
				tagged = tag
			}
		}
		var crc uint16
		for _, b := range []byte(tagged) {
			for bit := 7; bit >= 0; bit-- {
				high := crc>>15 ^ uint16(b>>bit)&1
				crc = crc<<1 ^ high*0x1021
			}
		}
		require.Equal(t, crc%cluster.Slots, cluster.Slot(key), "%q", key)
	}
}

func TestSlotDoesNotAllocate(t *testing.T) {
	key := []byte("user:{1000}:profile")
	require.Zero(t, testing.AllocsPerRun(100, func() { cluster.Slot(key) }))
}

func BenchmarkSlot(b *testing.B) {
	for _, key := range []string{"job:4711", "tenant:12:session:0123456789abcdef", "{user1000}.following"} {
		b.Run(key, func(b *testing.B) {
			k := []byte(key)
			for b.Loop() {
				cluster.Slot(k)
			}
		})
	}
}
