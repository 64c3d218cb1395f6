package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/partcount"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// These flags size the tests of the exact resume. "make resumerun" sets larger values.
var (
	exactJobs  = flag.Int("exact.jobs", 40_000, "jobs of the run that is killed at full speed")
	exactKills = flag.Int("exact.kills", 3, "kills of that run")
	exactSeeds = flag.Int("exact.seeds", 8, "runs that are killed at random points among faults")
	exactFirst = flag.Int("exact.first", 1, "the first seed of those")
)

// drainScript is a worker. It moves the payloads of all jobs to the list "done", so that jobsub cannot
// look them up, and a failover loses them together with their batches.
const drainScript = `for _, key in ipairs{'a', 'b'} do
 if redis.call('TYPE', key).ok == 'stream' then
  for _, e in ipairs(redis.call('XRANGE', key, '-', '+')) do redis.call('RPUSH', 'done', e[2][6]) end
  redis.call('XTRIM', key, 'MAXLEN', 0)
 else
  while redis.call('LMOVE', key, 'done', 'LEFT', 'RIGHT') do end
 end
end
return redis.call('LLEN', 'done')`

// drained runs the worker, and returns how often it has seen each payload.
func drained(t *testing.T, s *testserver.Redis) map[int]int {
	s.Int("EVAL", drainScript, "0")
	seen := map[int]int{}
	for _, payload := range stored(t, s, "done") {
		line, err := strconv.Atoi(payload)
		require.NoError(t, err)
		seen[line]++
	}
	return seen
}

func TestKilledRunsDeliverEachJobExactlyOnce(t *testing.T) {
	for _, link := range []time.Duration{0, 4 * time.Millisecond} { // batches grow on the second
		t.Run(fmt.Sprint("link=", link), func(t *testing.T) { killRunsOver(t, link) })
	}
}

func killRunsOver(t *testing.T, link time.Duration) {
	s, n := testserver.StartRedis(t, testserver.RedisOptions{}), *exactJobs
	worker := s.Witness()
	drain := func() int {
		done, err := worker.Do("EVAL", drainScript, "0")
		require.NoError(t, err)
		return int(done.(int64))
	}
	args := []string{"submit", "--to", "redis://" + partcount.Expect(t, relay.WithLatency(t, s.Addr(), link), 1) + "?list=a", "--idempotent", "--quiet",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(strings.Repeat("n", n)))}
	for kill := range *exactKills {
		signalAndWait(t, start(t, args...), syscall.SIGKILL, func() int {
			if done := drain(); done < n {
				return done
			}
			return n + kill // a run that has nothing to send must not be waited for
		}, kill*n/(*exactKills+1))
	}
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	require.Equal(t, n, drain())
	require.Len(t, drained(t, s), n)
	require.Equal(t, "[]", s.Text("KEYS", "*:producer:*"), "the keys of all runs are deleted")
}

// saboteur stands between jobsub and its server. It injects faults before requests, and kills jobsub at
// a chosen request or reply.
type saboteur struct {
	t      *testing.T
	server *testserver.Redis
	lossy  bool // failovers and evictions may destroy evidence
	parts  partcount.Counter

	sync.Mutex
	rnd      *rand.Rand
	victim   *os.Process // nil while no process may be killed, or send anything
	peaceful bool        // pass everything on
	left     int         // messages until the kill
	late     [][]byte    // whole requests of killed runs that have not reached the server yet
	full     bool        // the server is at maxmemory
	failover func()
}

func (b *saboteur) filter(requests bool) relay.Filter {
	return func(ctx context.Context, data []byte) []byte {
		b.parts.Filter(ctx, data)
		b.Lock()
		defer b.Unlock()
		batch := requests && bytes.Contains(data, []byte("replicate_commands"))
		if batch && len(b.late) > 0 && b.rnd.IntN(2) == 0 {
			b.deliverLate()
		}
		if b.peaceful {
			return data
		}
		if b.victim == nil {
			return nil
		}
		if batch {
			b.injectFault()
		}
		b.left--
		if b.left > 0 {
			return data
		}
		_ = b.victim.Kill() // fails only if the process has already exited
		b.victim = nil
		if batch && b.rnd.IntN(2) == 0 { // only the first parts arrive
			b.deliver(data[:b.rnd.IntN(len(data))])
		}
		if batch && b.rnd.IntN(2) == 0 {
			b.late = append(b.late, bytes.Clone(data))
		}
		return nil
	}
}

// deliverLate sends the batches of killed runs.
func (b *saboteur) deliverLate() {
	for _, request := range b.late {
		b.t.Log("a late batch arrives")
		b.deliver(request)
	}
	b.late = nil
}

// deliver sends requests, and waits until the server has read them.
func (b *saboteur) deliver(requests []byte) {
	conn, err := net.Dial("tcp", b.server.Addr())
	if err != nil {
		b.t.Error(err)
		return
	}
	_, _ = conn.Write(requests)
	_ = conn.(*net.TCPConn).CloseWrite()
	_, _ = new(bytes.Buffer).ReadFrom(conn)
	_ = conn.Close()
}

func (b *saboteur) setFull(full bool) {
	if full != b.full {
		b.full = full
		b.server.Text("CONFIG", "SET", "maxmemory", map[bool]string{false: "0", true: "1"}[full])
	}
}

func (b *saboteur) injectFault() {
	b.setFull(false)
	switch n := b.rnd.IntN(20); {
	case n < 4:
		b.setFull(true)
	case n < 6:
		b.server.Int("EVAL", drainScript, "0")
	case n < 9 && b.lossy:
		b.t.Log("snapshot")
		b.failover = snapshot(b.t, b.server)
	case n == 9:
		b.failOver()
	}
}

func (b *saboteur) failOver() {
	if b.failover != nil {
		b.t.Log("failover")
		b.failover()
		b.failover, b.late = nil, nil // late batches are on their way to the old primary
	}
}

// run runs jobsub until it is killed or exits.
func (b *saboteur) run(link *relay.Relay, args []string) {
	b.Lock()
	p := start(b.t, args...)
	b.victim, b.left = p.Process, 1+b.rnd.IntN(90)
	b.Unlock()
	code, errs := p.end(b.t)
	b.t.Log("exit", code, regexp.MustCompile(`.*not valid.*\n`).ReplaceAllString(errs, ""))
	for _, l := range link.Each((*relay.Link).Cut) {
		<-l.Done()
	}
	b.Lock()
	defer b.Unlock()
	b.victim = nil
	b.setFull(false)
	if b.rnd.IntN(3) == 0 {
		b.failOver()
	}
	b.server.Int("EVAL", drainScript, "0")
}

// No job is stored twice, and every missing one is reported. Unless the server has lost data, nothing
// stays in doubt.
func TestKilledRunsResumeExactlyAmongFaults(t *testing.T) {
	t.Parallel()
	for seed := *exactFirst; seed < *exactFirst+*exactSeeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			b := &saboteur{t: t, server: s, rnd: rand.New(rand.NewPCG(uint64(seed), 0)), lossy: seed%2 == 0}
			link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
				l.SetFilter(relay.Requests, b.filter(true))
				l.SetFilter(relay.Replies, b.filter(false))
			}})
			var letters strings.Builder
			letters.WriteByte('n')
			for letters.Len() < 2500 {
				letters.WriteString(strings.Repeat(string("nnnnnni|"[b.rnd.IntN(8)]), 1+b.rnd.IntN(60)))
			}
			dir, kind := t.TempDir(), []string{"list", "stream"}[seed/2%2]
			state, report := filepath.Join(dir, "state"), filepath.Join(dir, "report")
			args := []string{"submit", "--to", "redis://" + link.Addr() + "?" + kind + "=a", "--idempotent", "--quiet", "--skip-corrupt",
				"--window", "40", "--resume", state, "--report", report, file(t, script(letters.String()))}
			if !b.lossy { // failovers are simulated only for a run with one batch in flight
				args = append(args, "--to", "redis://"+link.Addr()+"?"+kind+"=b")
			}
			for range 8 {
				limit := []string{"--limit", fmt.Sprint(1 + b.rnd.IntN(200))}
				b.run(link, slices.Concat(args, limit[:2*b.rnd.IntN(2)]))
				if b.rnd.IntN(4) == 0 {
					tear(t, state)
				}
			}

			b.Lock()
			b.peaceful = true
			b.Unlock()
			code, _, errs := jobsub("", args...)
			if strings.Contains(errs, "they may have survived") { // a run that finds a loss sends nothing
				code, _, errs = jobsub("", args...)
			}
			b.Lock()
			b.deliverLate()
			b.Unlock()
			seen, reported := drained(t, s), reportedLines(t, report)
			for i, letter := range letters.String() {
				if line := i + 1; letter != '|' {
					require.LessOrEqual(t, seen[line], 1, "line %d is stored twice\n%s", line, errs)
					require.True(t, seen[line] == 1 || reported[line] && code != 0, "line %d is missing\n%s", line, errs)
				}
			}
			require.True(t, code == 0 || b.lossy, errs)
			b.parts.Require(t, 10)
		})
	}
}

// tear appends the beginning of a record to a state file, as a power cut can.
func tear(t *testing.T, path string) {
	text, err := os.ReadFile(path)
	if err == nil && bytes.HasSuffix(text, []byte("\n")) {
		require.NoError(t, os.WriteFile(path, append(text, "a=1-2500 n=X,a,"...), 0o600))
	}
}

func reportedLines(t *testing.T, report string) map[int]bool {
	text, err := os.ReadFile(report)
	require.NoError(t, err)
	lines := map[int]bool{}
	for line := range bytes.Lines(text) {
		var note submit.Note
		require.NoError(t, json.Unmarshal(line, &note))
		lines[int(note.Line)] = true
	}
	return lines
}

// killInFlight kills a run of 1,100 jobs as it sends line 1,050, and returns its arguments. That
// batch reaches s just before the first one of the next run.
func killInFlight(t *testing.T, s *testserver.Redis) []string {
	b := &saboteur{t: t, server: s}
	link := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			b.Lock()
			defer b.Unlock()
			switch {
			case !bytes.Contains(data, []byte("\r\npayload\r\n")):
			case b.victim == nil:
				b.deliverLate()
			case bytes.Contains(data, []byte("\r\npayload\r\n$4\r\n1050\r\n")):
				_ = b.victim.Kill()
				b.victim, b.late = nil, [][]byte{bytes.Clone(data)}
				return nil
			}
			return data
		})
	}})
	args := []string{"submit", "--to", "redis://" + link.Addr() + "?stream=a", "--idempotent", "--quiet", "--window", "5",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(strings.Repeat("n", 1100)))}
	b.Lock()
	p := start(t, args...)
	b.victim = p.Process
	b.Unlock()
	p.end(t)
	b.Lock()
	defer b.Unlock()
	require.Len(t, b.late, 1)
	return args
}

func TestALateBatchFindsItsLaneClosed(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	code, _, errs := jobsub("", killInFlight(t, s)...)
	require.Zero(t, code, errs)
	require.EqualValues(t, 1100, s.Int("XLEN", "a"))
}

func TestSkippingNamesTheJobsThatWereNeverAcknowledged(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := killInFlight(t, s)
	s.Text("FLUSHALL")
	code, _, errs := jobsub("", args...)
	require.Equal(t, exitFailed, code)
	require.Regexp(t, `further lines were in flight .* may never have been sent.*: lines \d+-1100\n`, errs)

	code, _, errs = jobsub("", append(args, "--maybe", "skip")...)
	require.Equal(t, exitFailed, code, errs)
	require.Regexp(t, `that the server had acknowledged and may have lost: lines 1`, errs)

	code, _, errs = jobsub("", append(args, "--maybe", "skip")...)
	require.Zero(t, code, errs)
	require.Regexp(t, `that were never acknowledged, .*: lines \d+-1100\n`, errs)
}

// The lane is set back while the stream keeps its jobs, so a resend shows as a duplicate. Only the lines
// whose acknowledgment was journaled are recorded as lost; those up to 1,000 certainly are.
func TestALaneNeverClearsALineThatWasRecordedAsLost(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := killInFlight(t, s)
	require.Equal(t, 1, s.Int("EVAL", `local keys = redis.call('KEYS', 'a:producer:*')
redis.call('SET', keys[1], '500 499:499 1-0', 'KEEPTTL')
return #keys`, "0"))
	code, _, errs := jobsub("", args...)
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "probably in a failover: lines 501-")

	code, _, errs = jobsub("", args...)
	require.Zero(t, code, errs)
	seen := drained(t, s)
	for line := 1; line <= 1000; line++ {
		require.Equal(t, 1, seen[line], "times that line %d is stored", line)
	}
}
