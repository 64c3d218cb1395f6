package lanelog

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/lanetrace"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDecide(t *testing.T) {
	// Each letter is the verdict for one position from 1: appended, not appended, dropped or unknown.
	for value, want := range map[string]string{
		"0 0":                     "nnnnnnn",
		"6 2:2 ok":                "aaaaaan",
		"6 2:4!2-4 ok":            "aa??aan",
		"6 2:4 ok":                "aa??aan", // the journal should have excluded 3 and 4
		"7 6:6!2-4 ok":            "aa??aaa",
		"6 2:2 -OOM no":           "aannnnn",
		"6 2:2 1-0 1-1 -ERR a -b": "aaaannn",
		"6 2:2 _\r\n!4\r\n:\r\n \r\n$1\r\n!\r\n:0\r\n": "aaanadn",
		"6 2:2 _\r\n!9\r\n_\r\n":                       "aa????n",
		"6 2:2 ?":                                      "aa????n",
		"6 2:2 1-0":                                    "aa????n",
	} {
		for _, prefix := range []string{"", lanetrace.Closed} {
			record, err := lanetrace.Parse(prefix + value)
			require.NoError(t, err)
			var jobs []Job
			for position := range int64(len(want)) {
				jobs = append(jobs, Job{Key: "k", Position: position + 1})
			}
			var got []byte
			for _, v := range Decide(jobs, map[string]lanetrace.Record{"k": record}) {
				got = append(got, "?and"[v])
			}
			require.Equal(t, want, string(got), value)
		}
	}
	jobs := []Job{{Key: "gone", Position: 1}, {Key: "k", Position: 1, Excluded: true}, {}}
	require.Equal(t, []Verdict{Unknown, NotAppended, NotAppended},
		Decide(jobs, map[string]lanetrace.Record{"k": {Number: 2, Previous: 1, Start: 1, Result: "ok"}}))
}

func replay(t *testing.T, journal []Entry) []Job {
	jobs, err := Replay(func(yield func(Entry, error) bool) {
		for _, e := range journal {
			if !yield(e, nil) {
				return
			}
		}
	}, func(int64) bool { return true })
	require.NoError(t, err)
	return jobs
}

func TestLaterRecordsOverrideAPlan(t *testing.T) {
	is := func(lines ...int64) func(int64) bool {
		return func(line int64) bool { return slices.Contains(lines, line) }
	}
	require.Equal(t, []Job{{Line: 2, Target: "t", Key: "l", Position: 1}, {Line: 3, Target: "t", Key: "k", Position: 3}}, replay(t, []Entry{
		{Fields: []string{"A,p,1-3", "A,a,t,k,0,1"}},
		{Resent: is(1, 2), Fields: []string{"B,p,2"}},
		{Fields: []string{"B,a,t,l,0,2"}},
	}))
}

// A run with refusals, known ids, local failures and replaced lanes is examined after every step, as if it had
// been killed there. The simulated server is the witness.
func TestVerdictsAreExactAtEveryPoint(t *testing.T) {
	for seed := range uint64(tally.Count(50, 200)) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		var journal []Entry
		log := New(func(_, _ string, fields []string) error {
			journal = append(journal, Entry{Fields: fields})
			return nil
		})
		series := log.NewSeries("a, b")
		lanes := map[string]lanetrace.Record{}
		verdicts := map[int64]Verdict{}
		kill := func() {
			jobs := replay(t, journal)
			for i, v := range Decide(jobs, lanes) {
				if want := cmp.Or(verdicts[jobs[i].Line], NotAppended); v != want {
					t.Fatalf("seed %d: %+v has the verdict %d: %v", seed, jobs[i], v, journal)
				}
			}
		}
		var queue []int64
		var line, number int64
		var key string
		for step := range 25 {
			for len(queue) < 6 {
				for range 8 {
					line += 1 + int64(rnd.IntN(3)/2)
					series.Plan(line)
					if rnd.IntN(8) > 0 {
						queue = append(queue, line)
					}
				}
				journal = append(journal, Entry{Fields: log.TakePlans()})
				kill()
			}
			n := 1 + rnd.IntN(5)
			series.Seal(queue[:n])
			for replace := step == 0 || rnd.IntN(8) == 0; ; replace = true {
				if replace {
					key, number = fmt.Sprint("lane ", len(lanes)), 0
					lanes[key] = lanetrace.Record{}
				}
				require.NoError(t, series.Sending(key, number))
				kill()
				if rnd.IntN(8) > 0 { // otherwise the batch moves to a new lane
					break
				}
			}
			number += int64(n)
			if added := min(n, rnd.IntN(3*n)); added > 0 || rnd.IntN(2) == 0 { // otherwise the server refuses the whole script
				result := strings.Repeat("1-0 ", added)
				if added < n {
					result += "-ERR"
				}
				scripted := seed%2 == 1
				if scripted {
					result = ""
				}
				for i := range added {
					verdict, frame := Appended, "_\r\n"
					if scripted && rnd.IntN(3) == 0 {
						verdict, frame = Dropped, lanetrace.Dropped
					}
					if scripted {
						result += frame
					}
					verdicts[queue[i]] = verdict
					series.Appended(i, verdict == Dropped)
				}
				if scripted {
					result += strings.Repeat("!3\r\nERR\r\n", n-added)
				}
				lanes[key] = lanetrace.Record{Number: number, Previous: lanes[key].Number, Start: number - int64(n), Result: result}
			}
			queue = queue[n:]
			kill()
		}
	}
}

func TestARegularRunSyncsOnce(t *testing.T) {
	syncs := 0
	log := New(func(string, string, []string) error { syncs++; return nil })
	s := log.NewSeries("t")
	for batch := range int64(10) {
		s.Plan(3*batch + 1)
		s.Plan(3*batch + 3)
		log.TakePlans()
		s.Seal([]int64{3*batch + 1, 3*batch + 3})
		require.NoError(t, s.Sending("k", 2*batch))
		s.Appended(0, false)
		s.Appended(1, false)
	}
	require.Equal(t, 1, syncs)
}
