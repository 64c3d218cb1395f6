package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/scripted"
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

// The buffer for short replies is reused however many pipelines have run. A bytebufferpool.Pool starts to
// drop buffers by their length after 42,000 uses.
func TestPartReusesItsReplyBufferAfterManyPipelines(t *testing.T) {
	if raced() {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	frame := []byte(":1\r\n")
	pipeline := func() {
		part := (*encodedPart)(nil).nextPart()
		part.keep(frame)
		part.release()
	}
	for range 100_000 {
		pipeline()
	}
	require.Zero(t, testing.AllocsPerRun(100, pipeline))
}
