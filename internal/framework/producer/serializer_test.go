package producer

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

func TestACallbackBeyondTheLimitWaitsAndThenRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, from := &newGroup().callbacks, new(redis.ListProducer)
		release := make(chan struct{})
		go s.run(from, callback{done: func(string, error) { <-release }})
		synctest.Wait()

		var ran int
		count := callback{done: func(string, error) { ran++ }}
		go func() {
			for range maxHandedOver + 1 {
				s.run(from, count)
			}
		}()
		synctest.Wait()
		require.Zero(t, ran)

		close(release)
		synctest.Wait()
		require.Equal(t, maxHandedOver+1, ran)
	})
}
