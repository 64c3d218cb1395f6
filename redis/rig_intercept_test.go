package redis

import (
	"context"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// storedKeys returns the sorted keys of all masters. The deduplication keys of producers are left
// out, and their number is returned in lanes.
func storedKeys(t *testing.T, masters []*testserver.Redis) (keys []string, lanes int) {
	for _, m := range masters {
		all, err := m.Do("KEYS", "*")
		require.NoError(t, err)
		for _, key := range all.([]any) {
			if laneOfKey.MatchString(key.(string)) {
				lanes++
			} else {
				keys = append(keys, key.(string))
			}
		}
	}
	slices.Sort(keys)
	return keys, lanes
}

var laneOfKey = regexp.MustCompile(`^\{?p:k\}?:producer:`)

type tracerFunc func(context.Context, CallInfo) (context.Context, func(CallResult))

func (f tracerFunc) StartCall(ctx context.Context, call CallInfo) (context.Context, func(CallResult)) {
	return f(ctx, call)
}

// typedClient starts a server and returns a caching client, the server, and a context with a
// timeout.
func typedClient(t *testing.T) (*Client, *testserver.Redis, context.Context) {
	s := start(t, testserver.RedisOptions{})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	return connect(t, Options{Addr: s.Addr(), CacheBytes: 1 << 20}), s, ctx
}

type callNames []string

func (n *callNames) StartCall(ctx context.Context, call CallInfo) (context.Context, func(CallResult)) {
	*n = append(*n, call.Name)
	return ctx, func(CallResult) {}
}
