package framework

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/jsontext"
)

// Rails's ActiveJob stores its job as the one argument of a Sidekiq job of this class.
const activeJobWrapper = "ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper"

// A hash with one of these keys, or another with markerPrefix, stands for a value that JSON lacks.
const (
	markerPrefix      = "_aj_"
	markerGlobalID    = "_aj_globalid" // counts only as the hash's one key
	markerKeywords    = "_aj_ruby2_keywords"
	markerIndifferent = "_aj_hash_with_indifferent_access"
)

// activeJobDepth is how deeply an argument may nest. ActiveJob's job and its list take two more levels.
const activeJobDepth = jsontext.MaxDepth - 2

// appendActiveJob appends the members of a Sidekiq job from its class to its arguments. It leaves out the
// locale and the time zone, so that the worker uses the application's defaults.
func (s *sidekiq) appendActiveJob(dst []byte, m *Message) (_ []byte, err error) {
	dst = jsontext.AppendString(append(dst, `,"class":"`+activeJobWrapper+`","wrapped":`...), m.Task)
	dst = jsontext.AppendString(append(dst, `,"args":[{"job_class":`...), m.Task)
	dst = appendUUID(append(dst, `,"job_id":"`...))
	dst = append(append(dst, `","provider_job_id":null,"queue_name":`...), s.queue...) // retry_on enqueues the job there
	dst, err = s.appendCheckedArguments(append(dst, `,"priority":null,"arguments":`...), &m.Job)
	if err != nil {
		return dst, err
	}
	dst = append(dst, `,"executions":0,"exception_executions":{},"enqueued_at":"`...)
	return append(m.now.UTC().AppendFormat(dst, time.RFC3339Nano), `"}]`...), nil
}

// appendActiveJobArguments appends the arguments of j as one array. The named ones are its last element.
func appendActiveJobArguments(dst []byte, j *Job) ([]byte, error) {
	dst, err := jsontext.AppendArray(dst, j.Args, activeJobDepth)
	if err != nil {
		return dst, &FieldError{"Args", err.Error()}
	}
	if len(j.Kwargs) == 0 {
		return dst, nil
	}
	dst = dst[:len(dst)-1]
	if len(j.Args) > 0 {
		dst = append(dst, ',')
	}
	dst, err = jsontext.AppendObject(dst, j.Kwargs, activeJobDepth-1)
	if err != nil {
		return dst, &FieldError{"Kwargs", err.Error()}
	}
	dst = append(dst[:len(dst)-1], `,"`+markerKeywords+`":`...)
	separator := byte('[')
	for _, name := range slices.Sorted(maps.Keys(j.Kwargs)) {
		if strings.HasPrefix(name, markerPrefix) {
			return dst, reservedName("Kwargs", name)
		}
		dst, separator = jsontext.AppendString(append(dst, separator), name), ','
	}
	return append(dst, "]}]"...), nil
}

func reservedName(field, name string) error {
	return &FieldError{field, fmt.Sprintf("the name %.60q starts with %s, which ActiveJob reads as a marker; rename it", name, markerPrefix)}
}

// activeJobArguments returns the arguments of the job that the args of a wrapper hold, or nil.
func activeJobArguments(args []byte) []byte {
	var jobs []struct{ Arguments json.RawMessage }
	if json.Unmarshal(args, &jobs) != nil || len(jobs) != 1 {
		return nil
	}
	return jobs[0].Arguments
}

// AppendMarked appends a JSON object as the one argument of a job from a file, for a queue with
// MarksObjects. row means that the object stands for a table's row, whose names are data.
//
// ActiveJob gives a plain object string keys, so that row[:id] would be nil. It gets indifferent access,
// unless its own markers already say what it is.
func AppendMarked(dst, value []byte, row bool) ([]byte, error) {
	marker := markerOf(value, row)
	switch {
	case marker != "" && row:
		return dst, reservedName("Args", marker)
	case marker != "":
		return append(dst, value...), nil
	}
	members := bytes.TrimSpace(bytes.TrimSuffix(bytes.TrimSpace(value), []byte("}")))
	dst = append(dst, members...)
	if len(members) > len("{") {
		dst = append(dst, ',')
	}
	return append(dst, `"`+markerIndifferent+`":true}`...), nil
}

// markerOf returns the name of an object's first marker, or "". A GlobalID among other members counts
// only if all is set.
func markerOf(object []byte, all bool) string {
	if !bytes.Contains(object, []byte(markerPrefix)) && !bytes.Contains(object, []byte(`\u00`)) {
		return ""
	}
	var members int
	var globalID bool
	for name := range jsontext.Members(object) {
		members++
		if name == markerGlobalID && !all {
			globalID = true
		} else if strings.HasPrefix(name, markerPrefix) {
			return name
		}
	}
	if globalID && members == 1 {
		return markerGlobalID
	}
	return ""
}
