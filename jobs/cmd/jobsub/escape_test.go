package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestListEscapesIDsAndQueueNames(t *testing.T) {
	to := "jobd://" + testnode.Start(t, server.Options{}).Addr()
	code, _, errs := jobsub(`{"id":"ä\n\u001b[2J","queue":"q\t\u202e","payload":1}`, "submit", "--to", to)
	require.Zero(t, code, errs)
	code, out, errs := jobsub("", "list", "--to", to)
	require.Zero(t, code, errs)
	require.Equal(t, "waiting\t0\t"+`q\t\u202e`+"\t"+`ä\n\x1b[2J`+"\t\"\"\n", out)
}

func TestMessagesEscapeTheInputTheyQuote(t *testing.T) {
	for _, mode := range []string{"--quiet", "--dry-run"} {
		_, out, errs := jobsub("{\"id\":[\"\u009b2J\"],\"payload\":1}\n", "submit", "--to", "embedded:", "--strict", "--json", mode)
		require.NotContains(t, out+errs, "\u009b")
		require.Contains(t, out, `\u009b2J`)
		require.Contains(t, errs, `\u009b2J`)
	}
}
