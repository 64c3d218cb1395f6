package workers

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

// snapshot holds everything that a server stores. A path is a key followed by the fields, indexes
// and JSON members that lead to a value, separated by slashes.
type snapshot map[string]string

func (r *rig) snapshot() snapshot {
	s := snapshot{}
	for _, key := range r.texts("KEYS", "*") {
		kind := r.server.Text("TYPE", key)
		s[key+"/(type)"] = fmt.Sprint(kind, " expires=", r.server.Int("TTL", key) >= 0)
		switch kind {
		case "string":
			s.put(key, r.server.Text("GET", key))
		case "list":
			s.putAll(key, r.texts("LRANGE", key, "0", "-1"))
		case "set":
			s.putAll(key, r.texts("SORT", key, "ALPHA"))
		case "zset":
			s.putAll(key, r.texts("ZRANGE", key, "0", "-1", "WITHSCORES"))
		case "hash":
			for pair := range slices.Chunk(r.texts("HGETALL", key), 2) {
				s.put(key+"/"+pair[0], pair[1])
			}
		default:
			entries, err := r.server.Do("XRANGE", key, "-", "+")
			require.NoError(r.tb, err)
			for i, entry := range entries.([]any) {
				for pair := range slices.Chunk(entry.([]any)[1].([]any), 2) {
					s.put(fmt.Sprint(key, "/", i, "/", pair[0]), pair[1].(string))
				}
			}
		}
	}
	return s
}

func (s snapshot) putAll(path string, values []string) {
	for i, value := range values {
		s.put(fmt.Sprint(path, "/", i), value)
	}
}

// put adds a value, or its members if it is a JSON object or array.
func (s snapshot) put(path, value string) {
	var object map[string]json.RawMessage
	var array []json.RawMessage
	var body []byte
	var text string
	switch {
	case strings.HasSuffix(path, "/body") && json.Unmarshal([]byte(value), &body) == nil: // Celery's base64
		s.put(path, string(body))
	case json.Unmarshal([]byte(value), &object) == nil && len(object) > 0:
		for name, member := range object {
			s.put(path+"/"+name, string(member))
		}
	case json.Unmarshal([]byte(value), &array) == nil && len(array) > 0:
		for i, element := range array {
			s.put(fmt.Sprint(path, "/", i), string(element))
		}
	case strings.HasPrefix(value, `"`) && json.Unmarshal([]byte(value), &text) == nil:
		s[path] = `"` + text + `"` // Encoders escape different characters.
	default:
		s[path] = value
	}
}

// variants returns a job with no option but its id, and one for each further option.
func (f *framework) variants() map[string]enqueue.Job {
	plain := f.job("record", `{"to":"é","n":[1,2.5]}`)
	plain.ID = customID
	due := plain
	tries := plain
	timeout := plain
	named := plain
	due.Due = time.Now().Add(time.Hour).Truncate(time.Second)
	tries.Tries = 4
	timeout.Timeout = time.Minute
	named.Kwargs = map[string]any{"urgent": true}
	jobs := map[string]enqueue.Job{"plain": plain, "due": due}
	if f != celery {
		jobs["tries"] = tries
	}
	if f != sidekiq && f != bullmq {
		jobs["timeout"] = timeout
	}
	if f == celery || f == rq {
		jobs["kwargs"] = named
	}
	return jobs
}

// Both clients add the same job to an empty server. Whatever they store differently must be in
// [differences].
func TestStoredKeys(t *testing.T) {
	each(t, all, func(t *testing.T, r *rig) {
		r.settings.RemoveOnComplete = true
		for name, job := range r.variants() {
			r.compareKeys(name+" job", func() { r.client().add(job) }, func() { r.enqueueAlone(job) })
		}
	})
}

// enqueueAlone adds a job with a new producer, and leaves no lane.
func (r *rig) enqueueAlone(job enqueue.Job) {
	r.ours = nil
	r.enqueue(job)
	_, err := r.ours.Shutdown(r.tb.Context())
	require.NoError(r.tb, err)
	r.ours = nil
}

// compareKeys runs both functions on an empty server, and compares what they store.
func (r *rig) compareKeys(what string, addTheirs, addOurs func()) {
	r.server.Text("FLUSHALL")
	addTheirs()
	theirs := r.snapshot()

	r.server.Text("FLUSHALL")
	addOurs()
	ours := r.snapshot()
	r.server.Text("FLUSHALL")

	paths := maps.Clone(theirs)
	maps.Copy(paths, ours)
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		a, b := theirs.at(path), ours.at(path)
		explained := slices.ContainsFunc(differences[r.framework], func(d difference) bool { return d.covers(path, a, b) })
		assert.True(r.tb, a == b || explained, "%s: %q is %q, but ours is %q", what, path, a, b)
	}
}

const absent = "(absent)"

func (s snapshot) at(path string) string {
	if value, ok := s[path]; ok {
		return value
	}
	return absent
}
