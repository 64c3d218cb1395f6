package enqueue_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

// events returns the fields and values of each event.
func (r *rig) events() (all []string) {
	for _, e := range r.do("XRANGE", r.hashPrefix+"events", "-", "+").([]any) {
		all = append(all, fmt.Sprint(e.([]any)[1]))
	}
	return all
}

func (r *rig) marker() []string {
	return r.texts("ZRANGE", r.hashPrefix+"marker", "0", "-1", "WITHSCORES")
}

func TestBullMQStoresAHashAndEvents(t *testing.T) {
	r := newRig(t, bullmq)
	r.hashPrefix = "bull:mail:"
	p := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", RemoveOnComplete: true}))
	r.add(p, enqueue.Job{Task: "t", ID: "a", Payload: []byte(`[1, 2]`), Tries: 3})
	job := r.hash("bull:mail:a")
	require.Regexp(t, `^\d{13}$`, job["timestamp"])
	delete(job, "timestamp")
	require.Equal(t, map[string]string{
		"name": "t", "data": "[1, 2]", "opts": `{"attempts":3,"removeOnComplete":true,"jobId":"a"}`, "delay": "0", "priority": "0",
	}, job)
	require.Equal(t, []string{"[event added jobId a name t]", "[event waiting jobId a]"}, r.events())
	require.Equal(t, []string{"0", "0"}, r.marker())
}

func TestBullMQOptionsApplyToAllJobs(t *testing.T) {
	r := newRig(t, bullmq)
	p := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{
		Queue: "mail", Prefix: "{bull}", Attempts: 3, Backoff: enqueue.BullMQBackoff{Delay: 1500 * time.Microsecond, Jitter: 0.5},
		KeepCompleted: enqueue.BullMQKeep{Count: 10, Age: time.Hour}, RemoveOnFail: true,
	}))
	for tries, want := range map[int]string{0: "3", 1: "1"} {
		require.Equal(t, `{"attempts":`+want+`,"backoff":{"type":"fixed","delay":2,"jitter":0.5},"removeOnComplete":{"age":3600,"count":10},"removeOnFail":true}`,
			r.hash(r.hashPrefix + r.add(p, enqueue.Job{Task: "t", Tries: tries}))["opts"])
	}
	for field, o := range map[string]enqueue.BullMQOptions{
		"Priority": {Priority: 1 << 21}, "Attempts": {Attempts: -1}, "Version": {Version: 4}, "Backoff": {Backoff: enqueue.BullMQBackoff{Delay: -1}},
		"KeepCompleted": {RemoveOnComplete: true, KeepCompleted: enqueue.BullMQKeep{Count: 1}}, "KeepFailed": {KeepFailed: enqueue.BullMQKeep{Count: -2}},
	} {
		o.Queue = "mail"
		requireFieldError(t, field, second(enqueue.NewBullMQ(r.client, o)))
	}
}

func TestBullMQRanksJobsWithAPriority(t *testing.T) {
	r := newRig(t, prioritized)
	p := r.producer()
	r.do("SET", r.hashPrefix+"pc", "4294967296") // only its low 32 bits count
	r.do("HSET", r.hashPrefix+"meta", "paused", "1")
	r.add(p, enqueue.Job{Task: "t", ID: "b"})
	require.Empty(t, r.marker())
	r.do("DEL", r.hashPrefix+"meta")
	r.add(p, enqueue.Job{Task: "t", ID: "a"})
	require.Equal(t, []string{"0", "0"}, r.marker())
	r.add(p, enqueue.Job{Task: "t", ID: "later", Due: due})
	require.Equal(t, []string{"b", "a", "later"}, r.ids())
	require.Equal(t, []string{"a"}, r.texts("ZRANGEBYSCORE", r.list, "9007194959773698", "9007194959773698"))
	require.Equal(t, "2097151", r.hash(r.hashPrefix + "later")["priority"])
}

func TestBullMQOrdersDelayedJobs(t *testing.T) {
	r := newRig(t, bullmq)
	p := r.producer()
	r.add(p, enqueue.Job{Task: "t", ID: "z", Due: due})
	r.add(p, enqueue.Job{Task: "t", ID: "y", Due: due})
	r.do("DEL", r.hashPrefix+"marker") // as a worker does
	r.add(p, enqueue.Job{Task: "t", ID: "x", Due: due.Add(time.Hour)})
	require.Equal(t, []string{"z", "y", "x"}, r.ids())
	const ms int64 = 2051319845679
	require.Equal(t, []string{"y"}, r.texts("ZRANGEBYSCORE", r.sorted, fmt.Sprint(ms<<12+1), fmt.Sprint(ms<<12+1)))
	require.Equal(t, []string{"1", fmt.Sprint(ms)}, r.marker())
	require.Contains(t, r.events(), fmt.Sprintf("[event delayed jobId z delay %d]", ms))

	job := r.hash(r.hashPrefix + "z")
	added, _ := strconv.ParseInt(job["timestamp"], 10, 64)
	require.Equal(t, fmt.Sprint(ms-added), job["delay"])
	require.Equal(t, "{}", job["data"])
}

func TestBullMQHonoursTheQueuesSettings(t *testing.T) {
	r := newRig(t, bullmq)
	p := r.producer()
	for _, c := range []struct {
		meta, list string
		wakes      bool
	}{
		{"paused 1", "paused", false},
		{"paused 1 version bullmq:5.81.6", "paused", false},
		{"paused 1 version bullmq:6.9.0", "paused", false},
		{"paused 1 version bullmq:1.1.0", "paused", false},
		{"version bullmq:2.0.0", "wait", true},
		{"concurrency 1", "wait", false},
		{"concurrency 2", "wait", true},
		{"version bullmq-other:1.0.0", "wait", true},
	} {
		r.do("FLUSHALL")
		r.do("LPUSH", r.hashPrefix+"active", "running")
		r.do(strings.Fields("HSET " + r.hashPrefix + "meta " + c.meta)...)
		id := r.add(p, enqueue.Job{Task: "t"})
		require.Equal(t, []string{id}, r.texts("LRANGE", r.hashPrefix+c.list, "0", "-1"), c.meta)
		require.Equal(t, c.wakes, r.marker() != nil, c.meta)
	}

	r.do("HSET", r.hashPrefix+"meta", "opts.maxLenEvents", "10")
	for range 300 {
		r.add(p, enqueue.Job{Task: "t"})
	}
	require.Less(t, len(r.events()), 300)
}

// Version 6 leaves its jobs in "wait" during a pause, whatever version its ports record.
func TestBullMQJoinsTheJobsOfAPausedQueue(t *testing.T) {
	r := newRig(t, bullmq)
	p := r.producer()
	for _, meta := range []string{"paused 1", "paused 1 version bullmq:5.65.1"} {
		for _, list := range []string{"wait", "paused"} {
			r.do("FLUSHALL")
			r.do(strings.Fields("HSET " + r.hashPrefix + "meta " + meta)...)
			r.do("LPUSH", r.hashPrefix+list, "earlier")
			id := r.add(p, enqueue.Job{Task: "t"})
			require.Equal(t, []string{id, "earlier"}, r.texts("LRANGE", r.hashPrefix+list, "0", "-1"), meta)
		}
	}
	r.do("ACL", "SETUSER", "app", "-llen")
	r.add(p, enqueue.Job{Task: "t"})
	require.Len(t, r.texts("LRANGE", r.hashPrefix+"paused", "0", "-1"), 3, "a pause needs no further right")
}

// Any process of version 6 that opens a queue records its version, whatever the workers use.
func TestBullMQPausedJobsOverruleARecordedSix(t *testing.T) {
	r := newRig(t, bullmq)
	for _, c := range []struct{ holds, oldest, options, want string }{
		{"paused", "1", `{}`, "paused"},
		{"paused", "own", `{"jobId":"own"}`, "paused"},
		{"wait", "1", `{}`, "wait"},
	} {
		for _, version := range []string{"bullmq:6.9.0", "bullmq:1.1.0"} {
			r.do("FLUSHALL")
			r.do("HSET", r.hashPrefix+"meta", "paused", "1", "version", version)
			r.do("HSET", r.hashPrefix+c.oldest, "opts", c.options)
			for list := range strings.FieldsSeq(c.holds) {
				r.do("LPUSH", r.hashPrefix+list, c.oldest)
			}
			var log bytes.Buffer
			p := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", Prefix: "{bull}", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
			ids := []string{r.add(p, enqueue.Job{Task: "t"}), r.add(p, enqueue.Job{Task: "t"})}
			require.Subset(t, r.texts("LRANGE", r.hashPrefix+c.want, "0", "-1"), ids, "%v, %s", c, version)
			if c.want == "wait" {
				require.Empty(t, log.String())
				continue
			}
			require.Equal(t, 1, strings.Count(log.String(), "has recorded"), log.String())
			require.Contains(t, log.String(), "Version = 5")
			require.NotContains(t, log.String(), "Version = 6", "the user stated no version")
		}
	}
}

func TestBullMQChecksTheRecordedVersion(t *testing.T) {
	r := newRig(t, bullmq)
	var log bytes.Buffer
	p := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", Prefix: "{bull}", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	r.do("HSET", r.hashPrefix+"meta", "version", "bullmq:4.18.0")
	require.ErrorContains(t, second(p.Enqueue(bg, enqueue.Job{Task: "t"})), "bullmq:4.18.0")
	require.Len(t, r.keys(), 1)

	for _, version := range []string{"bullmq:6.99.0", "bullmq:10.0.0", "bullmq:10.0.0"} {
		r.do("HSET", r.hashPrefix+"meta", "version", version)
		r.add(p, enqueue.Job{Task: "t"})
	}
	require.Equal(t, 1, strings.Count(log.String(), "level=WARN"))
	require.Contains(t, log.String(), "queue=mail version=bullmq:10.0.0")
}

func TestABullMQWarningNamesTheQueueOfItsJob(t *testing.T) {
	r := newRig(t, bullmq)
	var log bytes.Buffer
	p := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", Prefix: "{bull}", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	r.do("HSET", "{bull}:sms:meta", "paused", "1")
	r.add(p, enqueue.Job{Task: "t", Queue: "sms"})
	require.Contains(t, log.String(), "queue=sms")
}

// BullMQ 5 resumes a queue by renaming "paused" over "wait".
func TestAnEmptyPausedQueueIgnoresARecordedSix(t *testing.T) {
	r := newRig(t, bullmq)
	for version, list := range map[int]string{0: "paused", 5: "paused", 6: "wait"} {
		r.do("FLUSHALL")
		r.do("HSET", r.hashPrefix+"meta", "paused", "1", "version", "bullmq:6.9.0")
		p := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", Prefix: "{bull}", Version: version, Logger: slog.New(slog.DiscardHandler)}))
		ids := []string{r.add(p, enqueue.Job{Task: "t"}), r.add(p, enqueue.Job{Task: "t"})}
		require.ElementsMatch(t, ids, r.texts("LRANGE", r.hashPrefix+list, "0", "-1"), "version %d", version)
	}
}

func TestBullMQRefusesIntegersThatItsWorkersRound(t *testing.T) {
	r := newRig(t, bullmq)
	strict := r.producer()
	lenient := r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", Prefix: "{bull}", LargeIntegers: true}))
	for _, payload := range []string{`{"id":9007199254740993}`, `[1,-9007199254740993]`, `1152921504606846976`} {
		job := enqueue.Job{Task: "t", Payload: []byte(payload)}
		_, err := strict.Enqueue(bg, job)
		requireFieldError(t, "Payload", err)
		require.ErrorContains(t, err, "LargeIntegers")
		require.Equal(t, payload, r.hash(r.hashPrefix + r.add(lenient, job))["data"])
	}

	r.add(strict, enqueue.Job{Task: "t", Payload: []byte(`[9007199254740992,"9007199254740993",1e300]`)})
	require.Len(t, r.ids(), 4)
}
