package vconn

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/fdengine/bindingtest"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// pipelineReplies sends requests in one write on a new virtual connection, and joins their replies.
func pipelineReplies(ctx context.Context, d *Dialer, requests []string) (string, error) {
	conn, err := d.DialContext(ctx, "tcp", d.Options.Addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var b []byte
	for _, words := range requests {
		b = append(b, request(words)...)
	}
	if _, err := conn.Write(b); err != nil {
		return "", err
	}
	c, replies := &client{conn: conn, scan: resp.NewScanner(resp.Limits{})}, make([]string, len(requests))
	for i := range replies {
		if replies[i], err = c.read(); err != nil {
			return "", err
		}
	}
	return strings.Join(replies, " "), nil
}

func TestConformance(t *testing.T) {
	// Not parallel: it keeps all threads busy, so each round trip of another test would wait for one.
	for name, tc := range map[string]struct {
		requests, replies string // K stands for the key
	}{
		"command":     {"INCR K", ":1"},
		"pipeline":    {"INCR K, INCR K2, ECHO K", ":1 :1 $20 K"},
		"transaction": {"MULTI, INCR K, ECHO K, EXEC", "+OK +QUEUED +QUEUED *2 :1 $20 K"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			withKey := func(text, key string) string { return strings.ReplaceAll(text, " K", " "+key) }
			require.NoError(t, bindingtest.Run(t.Context(), bindingtest.Config[*Dialer]{
				Open: func(dial bindingtest.DialFunc) (*Dialer, error) {
					return &Dialer{Options: redis.Options{Addr: s.Addr(), DialFunc: dial, Engine: fdengine.Options{BackoffMin: time.Millisecond}}}, nil
				},
				Do: func(ctx context.Context, d *Dialer, key string) (string, error) {
					return pipelineReplies(ctx, d, strings.Split(withKey(tc.requests, key), ", "))
				},
				Witness: func(key string) (most int, reply string, err error) {
					for _, counter := range []string{key, key + "2"} {
						runs, err := strconv.Atoi(cmp.Or(s.Text("GETRANGE", counter, "0", "-1"), "0"))
						if err != nil {
							return 0, "", err
						}
						most = max(most, runs)
					}
					return most, withKey(tc.replies, key), nil
				},
			}))
		})
	}
}
