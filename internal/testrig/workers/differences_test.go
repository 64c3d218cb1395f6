package workers

import "regexp"

// difference has regular expressions for the end of a path, and for each client's whole value there.
type difference struct{ path, theirs, ours string }

func (d difference) covers(path, theirs, ours string) bool {
	matches := func(pattern, value string) bool {
		return value == pattern || regexp.MustCompile(`(?s)^(`+pattern+`)$`).MatchString(value)
	}
	return matches(".*("+d.path+")", path) && matches(d.theirs, theirs) && matches(d.ours, ours)
}

const (
	anything     = `.+`
	seconds      = `\d{10}\.\d+`
	milliseconds = `\d{13}`
	nanoseconds  = `\d{19}`
	utcTime      = `\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z`
	uuid         = `"[0-9a-f-]{36}"`
)

// differences lists and explains where a framework's client and ours store the same job differently.
var differences = map[*framework][]difference{
	sidekiq: {
		// The time of the call.
		{`/(created|enqueued)_at`, seconds, seconds},
		// For a due job, Sidekiq registers the queue only when it moves the job there.
		{`queues/(\(type\)|0)`, absent, anything},
		// ActiveJob's client takes no id, and both ids are random.
		{`/jid`, `"[0-9a-f]{24}"`, `"[0-9a-f]{24}"`},
		{`/args/0/job_id`, uuid, uuid},
		// The time of the call. Later versions write the fraction too.
		{`/args/0/enqueued_at`, `".*:\d\dZ"`, `".*:\d\d(\.\d+)?Z"`},
		// We do not know the application's defaults, which its worker uses in place of missing fields.
		{`/args/0/(locale|timezone)`, `"en"|null`, absent},
	},
	celery: {
		// Random for each message.
		{`/delivery_tag`, uuid, uuid},
		// The same time, with or without a fraction of zero.
		{`/eta`, `".*:\d\d\+00:00"`, `".*:\d\d\.000000\+00:00"`},
		// Only a named exchange needs a binding, and a worker declares its own.
		{`_kombu\.binding\..*`, anything, absent},
		// We leave out what has the worker's default value.
		{`/body/2/(callbacks|chain|chord|errbacks)`, `null`, absent},
		{`/body/2`, absent, `\{\}`},
		{`/headers/(eta|expires|group|group_index|parent_id|shadow|stamped_headers|timelimit/[01])`, `null`, absent},
		{`/headers/(ignore_result|replaced_task_nesting|retries|stamps)`, `false|0|\{\}`, absent},
		// Text for logs and monitors: the arguments, which we always show as a list, and the sender's host.
		{`/headers/argsrepr`, `"[(\[].*"`, `"\[.*"`},
		{`/headers/kwargsrepr`, `"\{.*"`, `"\{.*"`},
		{`/headers/origin`, anything, absent},
		// The queue on which a caller waits for a result of the rpc:// backend. We wait for none.
		{`/reply_to`, uuid, absent},
	},
	asynq: {
		// The time of the call, which old versions do not record.
		{`/pending_since`, nanoseconds, nanoseconds},
		{`/pending_since`, absent, nanoseconds},
		// Old workers need these copies of the message's fields, and new ones ignore them.
		{`/timeout`, absent, `1800|60`},
		{`/deadline`, absent, `0`},
	},
	bullmq: {
		// The time of the call, and the time from then until the job is due.
		{`/timestamp`, milliseconds, milliseconds},
		{`/delay`, `\d{7}`, `\d{7}`},
		// bullmq_app.js passes this option so that the due time is exact.
		{`/opts/timestamp`, milliseconds, absent},
		// Early versions write the default.
		{`/opts/delay`, `0`, absent},
		// The counter for integer ids. Ours are random.
		{`:id(/\(type\))?`, anything, absent},
		// A Queue object records its settings and version. We only read them.
		{`:meta/(\(type\)|opts\.maxLenEvents|version)`, anything, absent},
		// Early versions add that counter to the low bits of a due job's score, which also gives the
		// marker a fraction. They name every marker 0, but their workers read only its score.
		{`:delayed/1`, `\d{15}1`, `\d{15}0`},
		{`:marker/1`, milliseconds + `\.000\d+`, milliseconds},
		{`:marker/0`, `0`, `1`},
	},
	rq: {
		// The time of the call.
		{`/(created|enqueued)_at`, utcTime, utcTime},
		// We neither compress the pickle nor memoize in it. TestArguments checks what it decodes to.
		{`/data`, anything, anything},
		// Text for logs and dashboards, with the arguments in Python's notation or as JSON.
		{`/description`, `rq_tasks\.record\(.*\)`, `rq_tasks\.record\(.*\)`},
		// RQ reads a missing field like an empty one, and no intervals as retries without a pause.
		{`/(started_at|ended_at|last_heartbeat|worker_name|group_id|\w+_callback_name)`, ``, absent},
		{`/retry_intervals/0`, `0`, absent},
	},
}
