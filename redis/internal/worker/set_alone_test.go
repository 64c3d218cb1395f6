package worker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLastTriesOfManyQueuesFollowEachOtherAtOnce(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		queues := names("q", 100)
		s.handle = takes(time.Millisecond)
		s.run(Options{Parallel: 32}, 0)
		s.change(func() {
			for _, name := range queues {
				s.queueLocked(name).waiting = []*fakeJob{{deliveries: 2}}
			}
		})
		s.announce(queues)

		time.Sleep(2 * time.Second)
		require.Equal(t, len(queues), s.runs("q"))
	})
}
