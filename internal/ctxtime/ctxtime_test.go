package ctxtime

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOutliveEndsItsTimeAfterTheParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		later, release := Outlive(parent, time.Second, io.EOF)
		defer release()

		began := time.Now()
		require.True(t, Sleep(later, time.Minute+time.Millisecond))
		require.False(t, Sleep(later, time.Hour))
		require.Equal(t, time.Minute+time.Second, time.Since(began))
		require.Equal(t, io.EOF, context.Cause(later))
	})
}
