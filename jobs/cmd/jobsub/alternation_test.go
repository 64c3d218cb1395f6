package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The warning is printed once. Each remedy that it suggests stores all jobs without a warning.
func TestAlternatingIDsWarnWithARemedy(t *testing.T) {
	t.Parallel()
	const jobs, warning = 80, "jobs with and without an id alternate"
	var mixed, withID, without strings.Builder
	for i := 0; i < jobs; i += 2 {
		first, second := fmt.Sprintf("{\"id\":%d,\"payload\":%[1]d}\n", i), fmt.Sprintf("{\"payload\":%d}\n", i+1)
		mixed.WriteString(first + second)
		withID.WriteString(first)
		without.WriteString(second)
	}
	for kind, length := range map[string]string{"list": "LLEN", "stream": "XLEN"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			far := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
				l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
					time.Sleep(20 * time.Millisecond)
					return data
				})
			}})
			load := func(input string, flags ...string) (stderr string) {
				s.Text("FLUSHALL")
				args := append([]string{"submit", "--idempotent", "--to", "redis://" + far.Addr() + "?" + kind + "=q"}, flags...)
				code, _, errs := jobsub("", append(args, file(t, input))...)
				require.Zero(t, code, errs)
				require.Equal(t, jobs, s.Int(length, "q"))
				return errs
			}
			errs := load(mixed.String())
			require.Equal(t, 1, strings.Count(errs, warning), errs)
			require.Contains(t, errs, "--ids always")
			require.NotContains(t, load(mixed.String(), "--ids", "always"), warning)
			require.NotContains(t, load(withID.String()+without.String()), warning)
		})
	}
}
