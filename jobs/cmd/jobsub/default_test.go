package main

import (
	"bytes"
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The options of a plain load are accepted, and take nothing from the count.
func TestDefaultLoadStoresAJobOnceAfterALostReply(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, flag := range []string{"--quiet", "--retries=3", "--no-retry", "--max-outage=1h"} {
		s.Text("FLUSHALL")
		code, _, errs := jobsub(`{"payload":"<cut>"}`, "submit", flag, "--to", "redis://"+losingOneReply(t, s.Addr())+"?list=jobs")
		require.Zero(t, code, errs)
		require.Equal(t, 1, jobCount(s), flag)
	}
}

// No key of jobsub's expires, so even a run that fails must delete them, unless a state needs them.
func TestFailedRunWithoutAStateLeavesNoKey(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + s.Addr() + "?list=jobs", "--max-outage", "2s", file(t, script("ni|n"))}
	end, errs := stepped(t, args, onceStored(t, s, 2, func() { s.Text("ACL", "SETUSER", "default", "-eval") }))

	require.Equal(t, exitFailed, end.Exit, errs)
	require.Equal(t, "[]", s.Text("KEYS", "jobs:producer:*"))
}

func TestAUserWithoutDELLeavesNoKey(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-del")
	for _, args := range [][]string{{file(t, script("ni"))}, resuming(t, script("ni"))} {
		end, errs := submitForSummary(t, append(args, "--to", "redis://app:secret@"+s.Addr())...)
		require.Zero(t, end.Exit, errs)
	}

	keys, err := s.Do("KEYS", "jobs:producer:*") // those of the producer's Check remain, and expire
	require.NoError(t, err)
	for _, key := range keys.([]any) {
		require.Positive(t, s.Int("TTL", key.(string)))
	}
}

// pauseFirst is a pause that may be the first line of an input, which must look like an object.
const pauseFirst = "{\"payload\":pause}\n"

func TestTheFirstBatchUsesTheKeyOfTheCheckUnlessARunIsResumable(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var created atomic.Int64
	link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			created.Add(int64(bytes.Count(data, []byte("\r\n$2\r\nNX\r\n"))))
			return data
		})
	}})
	keysOf := func(input []string, pause time.Duration) int64 {
		s.Text("FLUSHALL")
		created.Store(0)
		lasts := onceStored(t, s, 1, func() {
			require.Equal(t, -1, s.Int("TTL", strings.Trim(s.Text("KEYS", "jobs:producer:*"), "[]")))
		})
		end, errs := stepped(t, append(input, "--to", "redis://"+link.Addr()+"?list=jobs"), func() { time.Sleep(pause) }, lasts)
		require.Zero(t, end.Exit, errs)
		require.Equal(t, "[jobs]", s.Text("KEYS", "*"))
		return created.Load()
	}

	require.EqualValues(t, 2, keysOf(resuming(t, pauseFirst+script("n|n")), 0))
	input := file(t, pauseFirst+script("n|n"))
	require.EqualValues(t, 2, keysOf([]string{input}, 1100*time.Millisecond), "a first job that comes late")
	for try := 0; keysOf([]string{input}, 0) != 1; try++ { // a stalled machine makes any job late
		require.Less(t, try, 10)
	}
}

func TestAFlushBeforeTheFirstJobIsNoLoss(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	flush := func() { s.Text("FLUSHALL") }
	args := []string{"--to", "redis://" + s.Addr() + "?list=jobs"}

	end, errs := stepped(t, append(args, file(t, pauseFirst+script("nn"))), flush)
	require.Zero(t, end.Exit, errs)
	require.Equal(t, 2, jobCount(s))

	flush()
	end, errs = stepped(t, append(args, file(t, script("n|n"))), onceStored(t, s, 1, flush))
	require.Equal(t, exitFailed, end.Exit, errs)
}

func TestARunWithoutABatchLeavesNoKey(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("SET", "text", "a string")
	s.Text("ACL", "SETUSER", "app", "on", ">secret", "~queue:*", "+@all")
	to := "redis://" + s.Addr()
	for name, c := range map[string]struct {
		input, url string
		exit       int
	}{
		"an empty input":           {"", to + "?list=jobs", 0},
		"a key of the wrong type":  {script("n"), to + "?list=text", exitFailed},
		"a denied second producer": {script("n"), "redis://app:secret@" + s.Addr() + "?sidekiq=q&task=T", exitFailed},
	} {
		code, _, errs := jobsub(c.input, "submit", "--to", c.url)
		require.Equal(t, c.exit, code, "%s: %s", name, errs)
		require.Equal(t, "[text]", s.Text("KEYS", "*"), name)
	}
}
