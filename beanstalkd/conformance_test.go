package beanstalkd

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/fdengine/bindingtest"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func openThrough(addr string, manyTubes bool) func(bindingtest.DialFunc) (*Client, error) {
	return func(dial bindingtest.DialFunc) (*Client, error) {
		return New(Options{Addr: addr, ManyTubes: manyTubes, DialFunc: dial, Engine: fdengine.Options{BackoffMin: time.Millisecond}})
	}
}

func TestPutConforms(t *testing.T) {
	for _, tube := range []string{"default", "other"} {
		t.Run(tube, func(t *testing.T) {
			t.Parallel()
			addr := testserver.StartBeanstalkd(t).Addr()
			witness, ids := testserver.AskTubes(t, addr), map[string][]string{}
			require.NoError(t, bindingtest.Run(t.Context(), bindingtest.Config[*Client]{
				Open: openThrough(addr, tube != "default"),
				Do: func(ctx context.Context, c *Client, key string) (string, error) {
					id, err := c.Put(ctx, &Put{Tube: tube, Body: []byte(key), TTR: time.Hour})
					return strconv.FormatUint(id, 10), err
				},
				Witness: func(key string) (int, string, error) {
					// Cache the ids: witness.Jobs reserves the jobs, so it returns each only once.
					if ids[key] == nil {
						maps.Copy(ids, witness.Jobs(tube))
					}
					return len(ids[key]), strings.Join(ids[key], " "), nil
				},
				BadKeys: []string{"", "a\r\nstats\r\n", strings.Repeat("x", DefaultMaxJobSize+1)},
			}))
		})
	}
}

func TestPeekConforms(t *testing.T) {
	t.Parallel()
	addr := testserver.StartBeanstalkd(t).Addr()
	witness := testserver.AskTubes(t, addr)
	require.NoError(t, bindingtest.Run(t.Context(), bindingtest.Config[*Client]{
		Open: openThrough(addr, true), ReadOnly: true,
		Prepare: func(key string) error {
			witness.Ask("use %s", key)
			require.Contains(t, witness.Ask("put 0 0 60 %d\r\n%s", len(key), key), "INSERTED")
			return nil
		},
		Do: func(ctx context.Context, c *Client, key string) (string, error) {
			job, err := c.PeekReady(ctx, key)
			return string(job.Body), err
		},
		Witness: func(key string) (int, string, error) { return 0, key, nil },
		BadKeys: []string{"a b", "a\r\nstats", "-a", strings.Repeat("x", 201)},
	}))
}
