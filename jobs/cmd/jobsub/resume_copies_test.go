package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A worker retries the first job by adding it again. That copy is no sign of another file with the same name.
func TestResumeFindsItsJobsAfterAWorkerAddedOneAgain(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	state := namedFile(t, "state", "")
	args := []string{"--to", "redis://" + s.Addr() + "?stream=jobs", "--idempotent=false", "--resume", state, twin(t, 8)}
	requireExit(t, exitDone, args, "--limit", "4")
	requireExit(t, exitDone, args)
	cutAfter(t, state, "s=8 ")

	s.Int("EVAL", `local first = redis.call('XRANGE', KEYS[1], '-', '+', 'COUNT', 1)[1]
		redis.call('XADD', KEYS[1], '*', unpack(first[2]))
		return redis.call('XDEL', KEYS[1], first[1])`, "1", "jobs")
	requireExit(t, exitDone, args, "--maybe", "resend")
	require.Equal(t, 8, s.Int("XLEN", "jobs"))
}

// A state of 0.17.0 cannot show that only the counters are gone, so the user says it with --maybe skip. The jobs
// that were in flight and are found then count as stored too.
func TestSkipFinishesAnEarlierStateWhoseCountersAreLost(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	state := namedFile(t, "state", "")
	args := []string{"--to", "redis://" + s.Addr() + "?stream=jobs", "--resume", state, twin(t, 8)}
	requireExit(t, exitDone, args, "--limit", "4")
	requireExit(t, exitDone, args, "--limit", "3")
	cutAfter(t, state, `n=\w+,a,\S+,5 #`) // the lines from 5 on are in flight, and the last never arrives
	dropPlaces(t, state)
	s.Int("EVAL", `return redis.call('XDEL', KEYS[1], redis.call('XREVRANGE', KEYS[1], '+', '-', 'COUNT', 1)[1][1])`, "1", "jobs")
	deleteProducerKeys(s)
	requireExit(t, exitFailed, args)

	requireExit(t, exitFailed, args, "--maybe", "skip")
	requireExit(t, exitDone, args, "--maybe", "resend")
	payloads := s.Text("EVAL", `local all = {}
		for i, entry in ipairs(redis.call('XRANGE', KEYS[1], '-', '+')) do all[i] = entry[2][#entry[2]] end
		table.sort(all)
		return table.concat(all, ' ')`, "1", "jobs")
	require.Equal(t, "0 1 2 3 4 5 6 7", payloads)
}

func TestAdviceAfterAnUnclosedQuoteSendsTheRestOnce(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	const text = "n\ttext\n1\tgood morning\n2\t\"Never give up\n3\tbye\n"
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l"}
	code, _, errs := jobsub("", append(args, namedFile(t, "in.tsv", text))...)
	require.Equal(t, exitFailed, code, errs)

	advice := regexp.MustCompile(`repair the input .* --from-line (\d+)`).FindStringSubmatch(errs)
	require.NotNil(t, advice, errs)
	repaired := namedFile(t, "in.tsv", strings.ReplaceAll(text, `"`, ""))
	code, _, errs = jobsub("", append(args, "--from-line", advice[1], repaired)...)
	require.Zero(t, code, errs)
	require.Equal(t, []string{
		`{"n":"1","text":"good morning"}`, `{"n":"2","text":"Never give up"}`, `{"n":"3","text":"bye"}`,
	}, stored(t, s, "l"))
}
