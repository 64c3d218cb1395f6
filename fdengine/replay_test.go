package fdengine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
)

func TestSentPartsAtEachBoundary(t *testing.T) {
	const none, part, whole = carry.None, carry.Part, carry.Whole
	// Each call has ten bytes. The first and last can run only once they are complete, and the second,
	// which has several requests, from its fifth byte on.
	tail := []*call{{request: make([]byte, 10)}, {request: make([]byte, 10)}, {request: make([]byte, 3), payload: "payload"}}
	tail[0].spec.Preamble = 9
	tail[1].spec.Preamble = 4
	tail[2].spec.Preamble = 9
	for unwritten, want := range map[int][]carry.Sent{
		0:  {whole, whole, whole},
		1:  {whole, whole, part},
		9:  {whole, whole, part},
		10: {whole, whole, none},
		15: {whole, whole, none},
		16: {whole, part, none},
		19: {whole, part, none},
		20: {whole, none, none},
		21: {part, none, none},
		29: {part, none, none},
		30: {none, none, none},
		35: {none, none, none},
	} {
		require.Equal(t, want, sentParts(tail, unwritten), "%d bytes unwritten", unwritten)
	}
	require.Empty(t, sentParts(nil, 5))
}

// A caller cancels its call before it takes the lock to stop the Stream. If the connection fails in
// between, the commands behind that call must not be replayed.
func TestACanceledCallOfTheTailStopsItsStream(t *testing.T) {
	for _, part := range []carry.Sent{carry.None, carry.Part, carry.Whole} {
		c := &call{stream: new(Stream), section: new(section)}
		c.state.Store(orphaned)

		require.False(t, new(Engine).carryLocked(c, part, 0))
		require.True(t, c.section.broken)
	}
}
