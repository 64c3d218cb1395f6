package main

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

// A resumed run finds exactly the jobs that the server lost after the last batch, and finds them once.
func TestResumeFindsALossAfterTheLastBatch(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, input := range []string{"iii|iii", "nnn|nnn", "ini|nin", "iii|nin", "nnn|ini"} {
		for _, kind := range []string{"list", "stream"} {
			server.Text("FLUSHALL")
			report := filepath.Join(t.TempDir(), "report")
			args := []string{"--to", "redis://" + server.Addr() + "?" + kind + "=jobs", "--report", report,
				"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(input))}
			var failover func()
			s, errs := stepped(t, args, func() { awaitJobs(t, 3, server); failover = snapshot(t, server) })
			require.Zero(t, s.Exit, errs)
			failover()

			s, errs = stepped(t, args)
			require.Equal(t, exitFailed, s.Exit, input)
			require.Equal(t, []int64{5, 6, 7}, lostLines(t, report), input)
			require.Contains(t, errs, " lost=3 ")
			for range 2 {
				s, errs = stepped(t, append(args, "--maybe", "resend"))
				require.Zero(t, s.Exit, errs)
				require.NotContains(t, errs, "--verify")
				require.Equal(t, 6, jobCount(server))
			}
		}
	}
}

// A run does not delete the proof of a loss that no batch has noticed.
func TestLossIsFoundAtTheEndOfARun(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	var failover func()
	s, errs := stepped(t, []string{"--to", "redis://" + server.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("inn|nnn|i"))},
		func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
		func() { awaitJobs(t, 6, server); failover() })
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, s.Error, "lines 5-7")
}

// After an outage, a resumed run warns if and only if the evidence is gone.
func TestResumeAfterAnOutageWarnsWithoutEvidence(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, expired := range []bool{false, true} {
		server.Text("FLUSHALL")
		link, path := relay.Start(t, server.Addr(), relay.Options{}), filepath.Join(t.TempDir(), "state")
		args := []string{"--to", "redis://" + link.Addr(), "--resume", path, file(t, script("ini|i"))}
		s, errs := steppedIntoOutage(t, args, func() {
			awaitJobs(t, 3, server)
			link.Refuse()
			link.Each((*relay.Link).Cut)
		})
		require.Equal(t, exitFailed, s.Exit, errs)
		require.NoError(t, link.Admit())
		if expired {
			server.Text("EVAL", "return redis.call('DEL', unpack(redis.call('KEYS', 'jobs:producer:*')))", "0")
			backdate(t, path, s.Targets[0].Name)
		}
		s, errs = stepped(t, args)
		require.Zero(t, s.Exit, errs)
		require.Equal(t, expired, strings.Contains(errs, "--verify"), errs)
		require.Equal(t, expired, s.Targets[0].Warning != "")
		_, errs = stepped(t, args)
		require.NotContains(t, errs, "--verify")
	}
}

// A missing key deserves a warning only while a job that it counted is still taken as acknowledged.
func TestResumeDoesNotWarnOfARepairedLoss(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, input := range []string{"iii|ini|i", "nnn|nin|i"} { // the failover loses the second counter's key
		server.Text("FLUSHALL")
		link := relay.Start(t, server.Addr(), relay.Options{})
		args := []string{"--to", "redis://" + link.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), file(t, script(input))}
		var failover func()
		s, errs := steppedIntoOutage(t, args,
			func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
			func() {
				awaitJobs(t, 6, server)
				link.Refuse()
				link.Each((*relay.Link).Cut)
			})
		require.Equal(t, exitFailed, s.Exit, errs)
		failover()
		require.NoError(t, link.Admit())

		s, errs = stepped(t, args)
		require.Contains(t, s.Error, "lines 5-", errs)
		require.NotContains(t, errs, "vanished")
		s, errs = stepped(t, append(args, "--maybe", "resend"))
		require.Zero(t, s.Exit, errs)
		require.NotContains(t, errs, "vanished")
		require.Empty(t, s.Targets[0].Warning)
		require.Equal(t, 7, jobCount(server))
	}
}

// backdate turns the counters in a state file into those of an early release, whose keys have expired.
func backdate(t *testing.T, path, target string) {
	j, err := state.Open(path)
	require.NoError(t, err)
	for _, c := range j.Evidence().Counters(target) {
		c.Time = time.Now().Add(-31 * 24 * time.Hour).Unix()
		c.Lasting = false
		j.Evidence().Add(c, 1, 1)
	}
	require.NoError(t, j.Close())
}

// A loss is on disk while the batch that proved it still waits for a replica.
func TestLossIsJournaledBeforeReplicasConfirm(t *testing.T) {
	t.Parallel()
	primary, replica := testserver.StartReplicated(t)
	for _, input := range []string{"nnn|nnni|n|", "iii|iiin|i|"} {
		primary.Text("FLUSHALL")
		path := filepath.Join(t.TempDir(), "state")
		var failover func()
		s, errs := stepped(t, []string{"--replicas", "1", "--max-outage", "2m", "--to", "redis://" + primary.Addr() + "?read_timeout=1h",
			"--resume", path, file(t, script(input))},
			func() { awaitJobs(t, 3, primary); failover = snapshot(t, primary) },
			func() {
				awaitJobs(t, 7, primary)
				awaitJobs(t, 7, replica)
				require.Eventually(t, func() bool { return !waitsForReplicas(primary) }, testWait, testPoll)
				failover()
				replica.Stop()
			},
			func() {
				defer replica.Cont()
				require.Eventually(t, func() bool {
					past, err := state.Load(path)
					return err == nil && past.Lost.Count() == 4
				}, testWait, testPoll)
			})
		require.Equal(t, exitFailed, s.Exit, errs)
		require.Equal(t, 1, strings.Count(errs, "lines 5-8"), errs)
	}
}

// A failover can lose the key that counts jobs with ids, which the next batch creates again.
func TestLossIncludesTheJobsOfARecreatedCounter(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + server.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("nnn|nii|i"))}
	var failover func()
	s, errs := stepped(t, args,
		func() { awaitJobs(t, 3, server); failover = snapshot(t, server) },
		func() { awaitJobs(t, 6, server); failover() })
	require.Contains(t, s.Error, "lines 5-7", errs)
	s, errs = stepped(t, append(args, "--maybe", "resend"))
	require.Zero(t, s.Exit, errs)
	require.NotContains(t, errs, "--verify")
	require.Equal(t, 7, jobCount(server))
}

// Jobs in doubt that a resumed run has found in the target can still be lost.
func TestLossIncludesJobsThatWereLookedUp(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	link := relay.Start(t, server.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte("unanswered")) {
				l.Freeze(relay.Replies)
			}
			return data
		})
	}})
	input := file(t, script("nni|")+`{"payload":"unanswered"}`+"\n"+pause)
	args := []string{"--to", "redis://" + link.Addr() + "?stream=jobs", "--resume", filepath.Join(t.TempDir(), "state"), input}
	var failover func()
	s, errs := steppedIntoOutage(t, args,
		func() {
			awaitJobs(t, 3, server)
			failover = snapshot(t, server)
		},
		func() {
			awaitJobs(t, 4, server)
			link.Refuse()
			link.Each((*relay.Link).Cut)
		})
	require.Equal(t, exitFailed, s.Exit, errs)
	link.OnLink(nil)
	require.NoError(t, link.Admit())
	_, errs = stepped(t, args)
	require.Contains(t, errs, "1 of them were found")
	failover()

	s, errs = stepped(t, args)
	require.Contains(t, s.Error, "lines 5", errs)
	s, errs = stepped(t, append(args, "--maybe", "resend"))
	require.Zero(t, s.Exit, errs)
	require.Equal(t, 4, jobCount(server))
}
