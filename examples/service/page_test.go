package main

import (
	"context"
	"net/http"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"
)

func TestThePageNeedsItsToken(t *testing.T) {
	const token = "0123456789abcdef"
	deliver := func(context.Context, string, []byte) error { return nil }
	for _, c := range []struct {
		configured, presented string
		status                int
	}{{"", "", http.StatusNotFound}, {token, "", http.StatusUnauthorized}, {token, token, http.StatusOK}} {
		t.Setenv("PAGE_TOKEN", c.configured)
		s := start(t, miniredis.RunT(t).Addr(), deliver)
		require.Equal(t, http.StatusAccepted, s.post("/jobs/acme?at=2099-01-01T00:00:00Z", "cat.jpg"))

		s.addr = "any:" + c.presented + "@" + s.addr
		status, text := s.request("GET", "/queues?route=stats", "", "")
		require.Equal(t, c.status, status, text)
		if status == http.StatusOK {
			require.Contains(t, text, `"acme"`)
		}
		s.signal()
		require.NoError(t, s.wait())
	}
}
