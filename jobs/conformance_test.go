package jobs_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine/bindingtest"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
)

// The jobs are submitted without an id, so only the id that the client generates keeps a retry from
// creating a duplicate.
func TestSubmitConforms(t *testing.T) {
	t.Parallel()
	addr := start(t, server.Options{}).Addr()
	witness := connect(t, jobs.Options{Addrs: []string{addr}})
	_, err := witness.Stats(t.Context()) // waits for the election
	require.NoError(t, err)
	require.NoError(t, bindingtest.Run(t.Context(), bindingtest.Config[*jobs.Client]{
		Open: func(dial bindingtest.DialFunc) (*jobs.Client, error) { return jobs.NewThrough(addr, dial) },
		Do: func(ctx context.Context, c *jobs.Client, key string) (string, error) {
			s, err := c.Submit(ctx, jobs.Job{Queue: "q", Payload: []byte(key)})
			return fmt.Sprint([]uint64{s.Index}), err
		},
		Witness: func() func(string) (int, string, error) {
			indexes, last := map[string][]uint64{}, uint64(0)
			return func(key string) (int, string, error) {
				for job, err := range witness.All(t.Context(), jobs.Query{Queue: "q", After: last, Full: true}) {
					if err != nil {
						return 0, "", err
					}
					last = job.Index
					indexes[string(job.Payload)] = append(indexes[string(job.Payload)], job.Index)
				}
				return len(indexes[key]), fmt.Sprint(indexes[key]), nil
			}
		}(),
		BadKeys: []string{"", "a\r\nPING\r\n", strings.Repeat("x", 1<<16)},
	}))
}
