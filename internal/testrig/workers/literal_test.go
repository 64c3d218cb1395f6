package workers

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

// Flower's search parses argsrepr and kwargsrepr with ast.literal_eval, so this test does too.
func TestCeleryShowsPythonLiterals(t *testing.T) {
	each(t, []*framework{celery}, func(t *testing.T, r *rig) {
		value := json.RawMessage(`{"a":[true,false,null,-1.5,{}],"it's":"\"\\\/\b\u0000\u00e9\ud83d\ude00\u2028 true"}`)
		whole := enqueue.Job{Task: r.task("literals"), Args: []any{value, 7}, Kwargs: map[string]any{"id": 42, "v": value}}
		wholeID := r.enqueue(whole)
		const cuts = 80
		for n := range cuts {
			long := []any{strings.Repeat("😀", 1020-n), value, value}
			r.enqueue(enqueue.Job{Task: r.task("literals"), Args: long, Kwargs: map[string]any{"k": long}})
		}
		deep := json.RawMessage(strings.Repeat("[", 90) + strings.Repeat("]", 90))
		r.enqueue(enqueue.Job{Task: r.task("literals"), Args: []any{deep}})
		r.startWorker()
		for _, run := range r.awaitRuns(cuts + 2) {
			if run.ID == wholeID {
				r.requireArguments(t, whole, run)
				require.Contains(t, run.Shown[1], `'id': 42, `)
				continue
			}
			require.Contains(t, run.Shown[0], "...'")
			for _, text := range run.Shown {
				require.LessOrEqual(t, utf8.RuneCountInString(text), 1024)
			}
		}
	})
}
