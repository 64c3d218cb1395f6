package frameworks

import (
	"bytes"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var jobID = regexp.MustCompile(`job-[a-z]+-\d+`)

// history is what a server's append-only file records about jobs.
type history struct {
	stored map[string]bool
	popped []string // job ids in pop order, from the LPUSH and BRPOP queues of Sidekiq and Celery
}

func readHistory(t *testing.T, server *testserver.Redis) history {
	files, err := filepath.Glob(filepath.Join(server.Dir(), "appendonlydir", "*.aof"))
	require.NoError(t, err)
	if len(files) == 0 { // Redis before 7.0 writes a single file
		files = []string{filepath.Join(server.Dir(), "appendonly.aof")}
	}
	var aof []byte
	for _, name := range files {
		part, err := os.ReadFile(name)
		require.NoError(t, err)
		aof = append(aof, part...)
	}
	h := replay(testserver.Commands(bytes.NewReader(aof)))
	require.NotEmpty(t, h.stored, "the AOF has no jobs")
	return h
}

// replay reconstructs the queues, because an AOF records BRPOP as an RPOP without its result.
func replay(commands iter.Seq[[]string]) history {
	h := history{stored: map[string]bool{}}
	queues := map[string][]string{} // the next job to be popped is first
	for cmd := range commands {
		var ids []string
		for _, arg := range cmd {
			if id := jobID.FindString(arg); id != "" {
				h.stored[id] = true
				ids = append(ids, id)
			}
		}
		switch strings.ToUpper(cmd[0]) {
		case "LPUSH":
			queues[cmd[1]] = append(queues[cmd[1]], ids...)
		case "RPUSH":
			slices.Reverse(ids)
			queues[cmd[1]] = append(ids, queues[cmd[1]]...)
		case "RPOP":
			if q := queues[cmd[1]]; len(q) > 0 {
				h.popped, queues[cmd[1]] = append(h.popped, q[0]), q[1:]
			}
		}
	}
	return h
}

// evidence is the data used to classify a run's jobs. It comes from the servers and the workers'
// file, never from the proxy.
type evidence struct {
	crashed  history // the killed primary's history up to the crash; empty without a fault
	final    history // the surviving primary's history after the last job was enqueued
	failover bool
	poppers  int
	unacked  []string
	ran      map[string]int
}

// tally classifies the jobs that did not run exactly once. The package comment defines the classes.
type tally struct {
	lost                                        []string
	unreplicated, inFlight, unacked, duplicates int
}

func (e evidence) classify(confirmed []string) (t tally) {
	lastPops := e.crashed.popped[max(0, len(e.crashed.popped)-e.poppers):]
	for _, id := range confirmed {
		switch {
		case e.ran[id] > 0:
		case e.failover && e.crashed.stored[id] && !e.final.stored[id]:
			t.unreplicated++
		case slices.Contains(e.unacked, id) && slices.Contains(e.crashed.popped, id):
			t.unacked++
		case slices.Contains(lastPops, id):
			t.inFlight++
		default:
			t.lost = append(t.lost, id)
		}
	}
	for _, n := range e.ran {
		t.duplicates += n - 1
	}
	return t
}

func TestMissingJobsAreClassifiedFromServerRecords(t *testing.T) {
	const id, push, pop = "job-a-1", "lpush q {job-a-1} {job-a-2};", "RPOP q;"
	aof := func(script string) history {
		var commands [][]string
		for _, line := range strings.FieldsFunc(script, func(r rune) bool { return r == ';' }) {
			commands = append(commands, strings.Fields(line))
		}
		return replay(slices.Values(commands))
	}
	lost := tally{lost: []string{id}}
	for name, c := range map[string]struct {
		evidence evidence
		want     tally
	}{
		"ran twice":              {evidence{ran: map[string]int{id: 2}}, tally{duplicates: 1}},
		"last pop":               {evidence{crashed: aof(push + pop), poppers: 1}, tally{inFlight: 1}},
		"earlier pop":            {evidence{crashed: aof(push + pop + pop), poppers: 1}, lost},
		"pop of a requeued job":  {evidence{crashed: aof(push + "RPUSH q job-a-3;" + pop), poppers: 1}, lost},
		"pop after the crash":    {evidence{crashed: aof(push), final: aof(push + pop), poppers: 5}, lost},
		"unreplicated":           {evidence{crashed: aof(push), failover: true}, tally{unreplicated: 1}},
		"replicated":             {evidence{crashed: aof(push), final: aof(push), failover: true}, lost},
		"never stored":           {evidence{failover: true}, lost},
		"prefetched":             {evidence{crashed: aof(push + pop), unacked: []string{id}}, tally{unacked: 1}},
		"stuck after the outage": {evidence{crashed: aof(push), unacked: []string{id}}, lost},
	} {
		require.Equal(t, c.want, c.evidence.classify([]string{id}), name)
	}
}
