package main

import (
	"strings"
	"testing"
	"testing/iotest"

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

// A TLS connection returns its last data together with io.EOF if the client closed right behind it.
func TestDataThatComesWithEOFIsDelivered(t *testing.T) {
	const request = "LPUSH q 1\r\n"
	var got []byte
	pumpReader(iotest.DataErrReader(strings.NewReader(request)), func(b []byte) { got = append(got, b...) })
	require.Equal(t, request, string(got))
}
