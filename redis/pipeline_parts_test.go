package redis

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

type slowField struct{}

func (*slowField) UnmarshalText([]byte) error {
	time.Sleep(time.Minute)
	return nil
}

// Exec decodes results after the last command has its reply, so decoding cannot make a command late.
func TestSlowDecoderDoesNotDelayALaterPart(t *testing.T) {
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token() == "hash" {
			return scripted.Action{Reply: scripted.AppendRequest(nil, "field", "value")}
		}
		return scripted.Action{}
	}}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		var dest struct {
			Field slowField `redis:"field"`
		}
		p := r.With(CallOptions{Timeout: time.Second}).Pipeline()
		p.HGetAllStruct("hash", &dest)
		for range 8192 {
			p.Set("key", "v")
		}
		require.NoError(t, p.Exec(bg))
	})
}

// The buffer for short replies must be reused however many pipelines have run. A
// bytebufferpool.Pool would fail this test: after 42,000 uses it starts to drop buffers that are
// larger than the usual length.
func TestPartAllocatesNoReplyBufferAfterManyPipelines(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	frame := []byte(":1\r\n")
	pipeline := func() {
		part := (*encodedPart)(nil).nextPart(nil)
		part.keep(frame)
		part.release()
	}
	for range 100_000 {
		pipeline()
	}
	require.Zero(t, testing.AllocsPerRun(100, pipeline))
}

// heapProbe is a struct field that measures the live heap when it is decoded. Decoding happens
// after the last part of the pipeline has completed.
type heapProbe struct{ live int }

func (h *heapProbe) UnmarshalText([]byte) error {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the second collection empties every sync.Pool
	runtime.ReadMemStats(&m)
	h.live = int(m.HeapAlloc)
	return nil
}

// A long pipeline is sent in parts. When one fails, its requests are copied into individual calls
// for a retry. These copies must not accumulate from part to part.
func TestFailedPartsKeepNoCopyOfTheirRequests(t *testing.T) {
	server := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token() == "hash" {
			return scripted.Action{Reply: scripted.AppendRequest(nil, "field", "value")}
		}
		return scripted.Action{}
	}}
	// The low MaxRequest makes each command with a large value fail, as it would after a
	// cancellation or a timeout.
	bubble(t, server, Options{Engine: fdengine.Options{MaxRequest: 1000}}, func(t *testing.T, r *rig) {
		size := sized(5, 8) * attempt.PartBytes
		var queued heapProbe
		var dest struct {
			Field heapProbe `redis:"field"`
		}
		p, value := r.Pipeline(), make([]byte, 32<<10)
		p.HGetAllStruct("hash", &dest)
		for range size / len(value) {
			p.SetBytes("key", value)
		}
		require.NoError(t, queued.UnmarshalText(nil))
		require.ErrorIs(t, p.Exec(bg), fdengine.ErrTooLarge)
		require.NotZero(t, dest.Field.live)
		require.Less(t, dest.Field.live-queued.live, 2*attempt.PartBytes)
	})
}
