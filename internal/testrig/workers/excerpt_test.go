package workers

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

// The description must be truncated where RQ's own client truncates it. Python formats these
// strings as JSON does, but with single quotes.
func TestDescriptionIsCutLikeRQs(t *testing.T) {
	each(t, []*framework{rq}, func(t *testing.T, r *rig) {
		job := enqueue.Job{Task: r.task("record"), Kwargs: map[string]any{"b": strings.Repeat("😀", 99), "a": 1}}
		for n := 71; n <= 75; n++ {
			job.Args = append(job.Args, strings.Repeat("é", n)+"😀")
		}
		r.client().add(job)
		r.enqueue(job)
		worker := r.startWorker()
		runs := r.awaitRuns(2)
		want := strings.ReplaceAll(runs[0].Shown[0], "'", `"`)
		require.Equal(t, []string{want}, runs[1].Shown)
		require.Contains(t, worker.Output(), want)
	})
}

func TestEmojiAtTheCut(t *testing.T) {
	each(t, []*framework{rq}, func(t *testing.T, r *rig) {
		room := 75 - len(`"`)
		jobs, ends := map[string]enqueue.Job{}, map[string]string{}
		for _, c := range []struct {
			left       int // characters before the cut
			emoji, end string
		}{
			{0, "😀", "x..."}, {1, "😀", "x😀..."},
			{1, `\ud83d\ude00`, "x..."}, {6, `\ud83d\ude00`, "x..."}, {12, `\ud83d\ude00`, `x\ud83d\ude00...`},
		} {
			value := json.RawMessage(`"` + strings.Repeat("x", room-c.left) + c.emoji + ` and more"`)
			job := enqueue.Job{Task: r.task("record"), Args: []any{value}, Kwargs: map[string]any{"k": strings.Repeat("😀", 2000)}}
			id := r.enqueue(job)
			jobs[id], ends[id] = job, c.end
		}
		r.startWorker()
		for _, run := range r.awaitRuns(len(jobs)) {
			r.requireArguments(t, jobs[run.ID], run)
			shown := strings.Join(run.Shown, ", ")
			require.Contains(t, shown, ends[run.ID]+", ")
			require.Regexp(t, `😀\.\.\.\)?$`, shown)
		}
	})
}
