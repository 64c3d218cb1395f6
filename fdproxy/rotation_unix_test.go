//go:build unix

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// logins records the last password that was sent on each open link of a relay.
type logins struct{ sync.Map }

var tokenPattern = regexp.MustCompile(`token-\d+`)

func (all *logins) watch(l *relay.Link) {
	l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
		if token := tokenPattern.Find(data); token != nil {
			all.Store(l, string(token))
		} else if len(data) == 0 {
			all.Delete(l)
		}
		return data
	})
}

func (all *logins) with(token string) (links []*relay.Link) {
	for l, last := range all.Range {
		if last == token {
			links = append(links, l.(*relay.Link))
		}
	}
	return links
}

// The password file is replaced, and the old password then expires. In a full run that happens
// every two seconds for a minute. A short run waits for the proxy instead.
func TestClientsDoNotNoticeARotatingPassword(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	dir := t.TempDir()
	seen := new(logins)
	issue := func(n int) {
		s.Text("ACL", "SETUSER", "app", "on", fmt.Sprint(">token-", n), "+@all", "~*", "&*")
		replacements["swap of a link"](t, dir, "password", fmt.Sprint("token-", n))
	}
	issue(0)
	between := relay.Start(t, s.Addr(), relay.Options{OnLink: seen.watch})
	socket, _ := start(t, "app:@"+between.Addr(), "--password-file", filepath.Join(dir, "password"))
	c, err := redis.New(redis.Options{Network: "unix", Addr: socket})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	var running sync.WaitGroup
	defer func() { cancel(); running.Wait() }()

	news, err := c.Subscribe(ctx, "news")
	require.NoError(t, err)
	stop := make(chan struct{})
	running.Go(func() {
		job, err := c.BLPop(ctx, redis.Forever, "jobs")
		assert.NoError(t, err)
		assert.Equal(t, "last", job.Value)
	})
	running.Go(func() {
		for want := 1; ; want++ {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
			n, err := c.Incr(ctx, "n")
			if !assert.NoError(t, err) || !assert.NoError(t, c.Do(ctx, redis.Publish("news", n))) {
				return
			}
			m, err := news.Receive(ctx)
			if !assert.NoError(t, err) || !assert.Equal(t, strconv.Itoa(want), string(m.Payload), "%+v", m) {
				return
			}
		}
	})
	for n := range tally.Count(3, 30) {
		old := fmt.Sprint("token-", n)
		require.NotEmpty(t, seen.with(old))
		issue(n + 1)
		if tally.Full() {
			time.Sleep(time.Second)
		} else {
			require.Eventually(t, func() bool { return len(seen.with(old)) == 0 }, time.Minute, 10*time.Millisecond)
		}
		s.Text("ACL", "SETUSER", "app", "<"+old)
		require.Empty(t, seen.with(old), "connections that the server would kill")
		time.Sleep(time.Duration(tally.Count(0, 1)) * time.Second)
	}
	close(stop)
	s.Int("RPUSH", "jobs", "last")
	running.Wait()
	require.Zero(t, c.Stats().Engine.Cuts)
}
