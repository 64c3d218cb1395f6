package main

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAURLWithReplicaReadsIsRejected(t *testing.T) {
	for _, parameter := range []string{"read_only", "route_randomly"} {
		_, err := parseFlags([]string{"--to", "redis://127.0.0.1?" + parameter + "=true"}, io.Discard)
		require.ErrorContains(t, err, parameter)
	}
}
