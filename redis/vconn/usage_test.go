package vconn

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestClosingAnUnusedSessionIsNoDisconnect(t *testing.T) {
	d := new(Dialer)
	bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
		c.ask("GET a")
		s.CloseConns()
		synctest.Wait()
		for _, command := range []string{"GET a", "SELECT 1", "GET a"} {
			c.ask(command)
		}
		require.Equal(t, 2, d.Usage().Shared)

		time.Sleep(2 * spareTime)
		require.Equal(t, 1, d.Usage().Shared)
		require.EqualValues(t, 1, d.Usage().Disconnects)
	})
}
