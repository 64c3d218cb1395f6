package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestAnUnreachableTargetsAddressIsPrintedOnce(t *testing.T) {
	t.Parallel()
	addr := testserver.FreeAddr(t)
	for _, to := range []string{"redis://" + addr, "beanstalk://" + addr + "/t", "jobd://" + addr} {
		code, _, errs := jobsub("", "submit", "--to", to, "--max-outage", "100ms")
		require.Equal(t, exitFailed, code)
		require.Equal(t, 1, strings.Count(errs, addr), errs)
	}
}

func TestMissingArgumentsShowTheUsageLine(t *testing.T) {
	code, _, errs := jobsub("", "bench")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "usage: jobsub bench TARGET...")
}
