package enqueue_test

import (
	"strconv"
	"strings"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestACallerMayOverwriteTheNameOfAQueue(t *testing.T) {
	sets := map[string]string{"sidekiq": "queues", "asynq": "asynq:queues"}
	each(t, []framework{sidekiq, asynq}, func(t *testing.T, r *rig) {
		p, buffer := r.producer(), make([]byte, 3)
		names := []string{"sms", "fax", "sms", "fax"}
		for _, name := range names {
			copy(buffer, name)
			r.add(p, enqueue.Job{Task: "t", Queue: unsafe.String(&buffer[0], len(buffer))})
			copy(buffer, "xxx")
		}
		require.NoError(t, second(p.Shutdown(bg)))

		require.ElementsMatch(t, names[:2], r.texts("SMEMBERS", sets[r.name]))
		require.Len(t, r.of("sms").ids(), 2)
		require.Len(t, r.of("fax").ids(), 2)
	})
}

func TestAProducerKeepsNoLongNamesOfQueues(t *testing.T) {
	const names, length = 500, 10_000
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	p, err := sidekiq.open(connect(t, redis.Options{Addr: s.Addr()}), "mail", redis.ProducerOptions{})
	require.NoError(t, err)

	before := liveHeap()
	for i := range names {
		require.NoError(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: strings.Repeat("x", length) + strconv.Itoa(i)})))
	}
	require.NoError(t, second(p.Shutdown(bg)))
	require.Less(t, liveHeap()-before, names*length/2)
	require.EqualValues(t, names, p.Stats().Added)
}
