package queue

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// BenchmarkRecovery measures a node's startup cost per job with a 100-byte payload, when replaying
// the log and when reading a snapshot.
func BenchmarkRecovery(b *testing.B) {
	filled := func(b *testing.B) (s *State, took time.Duration) {
		s = New()
		payload := make([]byte, 100)
		for from := 0; from < b.N; from += 100 {
			e := AppendEntry(nil, time.UnixMilli(1_700_000_000_000))
			for i := range min(100, b.N-from) {
				e = wire.Submit{Job: wire.Job{ID: fmt.Sprint(from + i), Queue: "q", Payload: payload}}.Append(e)
			}
			began := time.Now()
			_, err := s.Apply(nil, e)
			require.NoError(b, err)
			took += time.Since(began)
		}
		return s, took
	}
	b.Run("log", func(b *testing.B) {
		_, took := filled(b)
		b.ReportMetric(float64(took.Nanoseconds())/float64(b.N), "ns/op")
	})
	b.Run("snapshot", func(b *testing.B) {
		s, _ := filled(b)
		var w bytes.Buffer
		require.NoError(b, s.Snapshot().Write(&w))
		b.ReportAllocs()
		b.ResetTimer()
		_, err := Read(&w)
		require.NoError(b, err)
	})
}
