package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A virtual connection joins each read to an incomplete request, and pools buffers only up to 64 KiB.
func TestReadsLeaveRoomForAnIncompleteRequest(t *testing.T) {
	const size, incomplete = 1 << 20, 4 << 10
	total := 0
	pumpReader(strings.NewReader(strings.Repeat("x", size)), func(b []byte) {
		require.LessOrEqual(t, incomplete+len(b), 64<<10)
		total += len(b)
	})
	require.Equal(t, size, total)
}
