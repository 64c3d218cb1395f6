package workers

import (
	"bytes"
	"encoding/json"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

// samples are the arguments that must reach a worker unchanged.
var samples = map[string]any{
	"Unicode": "é ß 日本語 😀 \u2028\u2029 \ufeff \U0010ffff",
	"NUL":     "a\x00b\x01\x1f\x7f\r\n\t",
	"syntax":  `"'\ \u0041 </script> & ]] %s #{x} ${x} cos` + "\nsystem\n.",
	"nesting": map[string]any{"a": []any{1, []any{map[string]any{"": nil, "ключ": []any{true, false}}}}},
	"depth":   json.RawMessage(strings.Repeat(`[{"a":`, 40) + "1" + strings.Repeat("}]", 40)),
	"integers": []any{
		0, -1, 255, 256, 65535, 65536, math.MaxInt32, math.MinInt32, int64(1 << 31), int64(-1<<31 - 1), int64(1<<53 + 1),
		int64(math.MaxInt64), int64(math.MinInt64), uint64(1 << 63), uint64(math.MaxUint64),
	},
	"floats": []any{0.1, -2.5, 1e21, 1e-7, math.Pi, math.MaxFloat64, math.SmallestNonzeroFloat64},
	"encoded": json.RawMessage(
		` { "float" : [1.0, 1e2, -1.5E-3],` + "\n" + `"big": [123456789012345678901234567890, -9223372036854775809],` +
			`"escapes": "\ud83d\ude00 \u0000 \/"} `),
	"null":         nil,
	"empty string": "",
	"empty array":  []any{},
	"empty object": map[string]any{},
	"1 MB":         strings.Repeat("0123456789abcdé", 1<<16),
	"long array":   make([]any, 70_000),
}

func encode(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return string(text)
}

// decode keeps integers exact, and distinct from floats.
func decode(t *testing.T, text []byte) (value any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	require.NoError(t, d.Decode(&value))
	var parseFloats func(any) any
	parseFloats = func(value any) any {
		switch v := value.(type) {
		case json.Number:
			if strings.ContainsAny(string(v), ".eE") {
				f, err := v.Float64()
				require.NoError(t, err)
				return f
			}
		case []any:
			for i := range v {
				v[i] = parseFloats(v[i])
			}
		case map[string]any:
			for key := range v {
				v[key] = parseFloats(v[key])
			}
		}
		return value
	}
	return parseFloats(value)
}

// requireArguments checks that the framework presents the arguments of a job as they were given.
func (f *framework) requireArguments(t *testing.T, want enqueue.Job, got view) {
	t.Helper()
	switch f {
	case asynq:
		require.True(t, bytes.Equal(want.Payload, got.Payload), "payload %.200q", got.Payload)
	case bullmq: // JavaScript has only floats, and so does JSONEq.
		require.JSONEq(t, string(want.Payload), string(got.Payload))
	default:
		require.Equal(t, decode(t, []byte(encode(t, append([]any{}, want.Args...)))), decode(t, got.Args))
		if len(want.Kwargs) > 0 {
			require.Equal(t, decode(t, []byte(encode(t, want.Kwargs))), decode(t, got.Kwargs))
		} else if f != sidekiq {
			require.JSONEq(t, "{}", string(got.Kwargs))
		}
	}
}

// sampleJobs returns a job for each sample and each way to pass it, by name.
func (f *framework) sampleJobs(t *testing.T) map[string]enqueue.Job {
	task, jobs := f.task("record"), map[string]enqueue.Job{}
	for name, value := range samples {
		jobs[name+" as JSON"] = f.job("record", encode(t, value))
		if !f.hasPayload() {
			jobs[name] = enqueue.Job{Task: task, Args: []any{value, "last"}}
		}
		if f == celery || f == rq {
			jobs[name+" by name"] = enqueue.Job{Task: task, Args: []any{1}, Kwargs: map[string]any{"größe": value}}
		}
	}
	if f != bullmq {
		jobs["nothing"] = enqueue.Job{Task: task}
	}
	if f == asynq {
		jobs["bytes"] = enqueue.Job{Task: task, Payload: []byte("\x00\xff\xfe\x80\r\n")}
	}
	return jobs
}

func checkArguments(t *testing.T, r *rig) {
	r.settings.bullmq.LargeIntegers = true // the samples have some
	jobs, names := r.sampleJobs(t), map[string]string{}
	for name, job := range jobs {
		names[r.enqueue(job)] = name
	}
	r.startWorker()
	for _, run := range r.awaitRuns(len(jobs)) {
		require.Contains(t, names, run.ID)
		t.Run(names[run.ID], func(t *testing.T) { r.requireArguments(t, jobs[names[run.ID]], run) })
		delete(names, run.ID)
	}
}

func TestArguments(t *testing.T) { each(t, all, checkArguments) }

func TestJSONSerializer(t *testing.T) {
	each(t, []*framework{rq}, func(t *testing.T, r *rig) {
		r.settings.JSON = true
		checkArguments(t, r)
	})
}

// A job without a payload has the data that BullMQ's own client gives it.
func TestNoPayload(t *testing.T) {
	each(t, []*framework{bullmq}, func(t *testing.T, r *rig) {
		r.client().add(enqueue.Job{Task: "record"})
		r.enqueue(enqueue.Job{Task: "record"})
		jobs := r.client().list(waiting)
		require.Len(t, jobs, 2)
		require.Equal(t, jobs[0].Payload, jobs[1].Payload)
	})
}
