package stream

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnOutageBacksOffAndEndsAtItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = time.Minute
		var o Outage
		began := time.Now()
		for !o.Failed(io.EOF, time.Now(), limit) {
			require.Less(t, o.Failures, 10000)
			require.True(t, o.Wait(t.Context()))
		}
		require.Equal(t, limit, time.Since(began))
	})
}
