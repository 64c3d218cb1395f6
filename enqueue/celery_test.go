package enqueue_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
)

var uuid = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}`)

func TestCeleryStoresAMessage(t *testing.T) {
	r := newRig(t, celery)
	r.list = "app:celery"
	p := r.own(enqueue.NewCelery(r.client, enqueue.CeleryOptions{KeyPrefix: "app:", VisibilityTimeout: time.Until(due) + time.Hour}))
	job := enqueue.Job{Task: "a.b", ID: `"`, Args: []any{1.0}, Kwargs: map[string]any{"k": nil}, Due: due, Timeout: 1500 * time.Millisecond}
	r.add(p, job)
	r.add(p, job)
	stored := r.waiting()
	require.JSONEq(t, `{"body": "`+base64.StdEncoding.EncodeToString([]byte(`[[1.0],{"k":null},{}]`))+`",
		"content-encoding": "utf-8", "content-type": "application/json",
		"headers": {"lang": "py", "task": "a.b", "id": "\"", "root_id": "\"", "eta": "2035-01-02T03:04:05.678902+00:00", "timelimit": [2, null],
			"argsrepr": "[1.0]", "kwargsrepr": "{'k': None}"},
		"properties": {"correlation_id": "\"", "delivery_mode": 2, "delivery_info": {"exchange": "", "routing_key": "celery"},
			"priority": 0, "body_encoding": "base64", "delivery_tag": "UUID"}}`, uuid.ReplaceAllString(stored[0], "UUID"))
	require.NotEqual(t, uuid.FindString(stored[0]), uuid.FindString(stored[1]), "the delivery tags of a repeated id")
	require.Regexp(t, uuid, r.add(p, enqueue.Job{Task: "t"}))
}

func TestCeleryKeepsAPastDueTime(t *testing.T) {
	r := newRig(t, celery)
	p := r.producer()
	for eta, at := range map[string]time.Time{
		"":                                 {},
		"2020-01-02T08:00:00.000000+00:00": time.Date(2020, 1, 2, 9, 0, 0, 0, time.FixedZone("", 3600)),
		"1970-01-01T00:00:00.000000+00:00": time.Unix(0, 0),
		"0002-01-01T00:00:00.000000+00:00": time.Date(-5, 1, 1, 0, 0, 0, 0, time.UTC),
	} {
		r.add(p, enqueue.Job{Task: "t", Due: at})
		require.Equal(t, eta, r.popCeleryHeaders().ETA)
	}
}

type celeryHeaders struct{ ETA, ArgsRepr, KwargsRepr string }

func (r *rig) popCeleryHeaders() celeryHeaders {
	var message struct{ Headers celeryHeaders }
	require.NoError(r.t, json.Unmarshal([]byte(r.do("RPOP", r.list).(string)), &message))
	return message.Headers
}

func TestCeleryPriorityChoosesTheList(t *testing.T) {
	r := newRig(t, celery)
	for list, o := range map[string]enqueue.CeleryOptions{
		"celery": {PrioritySep: ":"}, "celery\x06\x169": {Priority: 9}, "app:celery:5": {KeyPrefix: "app:", Priority: 5, PrioritySep: ":"},
	} {
		r.add(r.own(enqueue.NewCelery(r.client, o)), enqueue.Job{Task: "t"})
		require.Contains(t, r.do("RPOP", list), fmt.Sprintf(`"routing_key":"celery"},"priority":%d,`, o.Priority))
	}
	for _, o := range []enqueue.CeleryOptions{{Priority: 5}, {Priority: -3}, {Priority: 10, PrioritySep: ":"}} {
		requireFieldError(t, "Priority", second(enqueue.NewCelery(r.client, o)))
	}
}

// The broker delivers a job again after each visibility timeout, and the worker runs every copy.
func TestCeleryRefusesAJobDueAfterTheVisibilityTimeout(t *testing.T) {
	r := newRig(t, celery)
	for stated, limit := range map[time.Duration]time.Duration{0: time.Hour, 20 * time.Minute: 20 * time.Minute, 48 * time.Hour: 48 * time.Hour} {
		r.do("FLUSHALL")
		p := r.own(enqueue.NewCelery(r.client, enqueue.CeleryOptions{Queue: "mail", VisibilityTimeout: stated}))
		id := r.add(p, enqueue.Job{Task: "t", Due: time.Now().Add(limit)})

		_, err := p.Enqueue(bg, enqueue.Job{Task: "t", Due: time.Now().Add(limit + 10*time.Minute)})
		requireFieldError(t, "Due", err)
		require.ErrorContains(t, err, "CeleryOptions.VisibilityTimeout")
		require.Equal(t, []string{id}, r.ids())
	}
	requireFieldError(t, "VisibilityTimeout", second(enqueue.NewCelery(r.client, enqueue.CeleryOptions{VisibilityTimeout: 3600})))
}
