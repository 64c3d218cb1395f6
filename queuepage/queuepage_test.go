package queuepage

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

func TestNewRefusesOptionsThatLeaveAccessOpen(t *testing.T) {
	sets := []redis.QueueWorker{{Client: new(redis.Client), Set: "hooks"}}
	for want, o := range map[string]Options{
		"nobody could get in": {Sets: sets},
		"at least 16 bytes":   {Sets: sets, Token: token, ReadToken: "short"},
		"readers could act":   {Sets: sets, Token: token, ReadToken: token},
		"exclude each other":  {Sets: sets, Token: token, Access: func(*http.Request, string) Access { return Act }},
		"Sets is empty":       {Token: token},
		"Client is nil":       {Sets: []redis.QueueWorker{{Set: "hooks"}}, Token: token},
		"two sets":            {Sets: append(sets, sets...), Token: token},
	} {
		_, err := New(o)
		require.ErrorIs(t, err, redis.ErrInvalidArgument)
		require.ErrorContains(t, err, want)
	}
}

func TestEveryRouteChecksTokenAndSite(t *testing.T) {
	f := start(t)
	f.enqueue(enqueue.Job{Queue: "acme", ID: "a"})
	for route := range routes {
		method, name, _ := strings.Cut(route, " ")
		query := "queue=acme&id=a&state=waiting&route=" + name
		status := func(token string, headers ...string) int {
			return send(f.handler, token, method, query, "{}", headers...).Code
		}
		require.Equal(t, http.StatusUnauthorized, status(""), route)
		require.Equal(t, http.StatusUnauthorized, status(token+"x"), route)
		require.Equal(t, http.StatusForbidden, status(token, "Sec-Fetch-Site", "same-site"), route)
		require.Equal(t, http.StatusForbidden, status(token, "Origin", "https://other.test"), route)
		require.Equal(t, map[bool]int{true: http.StatusOK, false: http.StatusForbidden}[method == http.MethodGet], status(readToken), route)
	}
	require.Equal(t, redis.Waiting, f.job("acme", "a").State)
	require.False(t, f.status("acme").Paused)

	require.Equal(t, http.StatusUnauthorized, send(f.handler, "", http.MethodGet, "", "").Code)
	require.Equal(t, http.StatusOK, send(f.handler, token, http.MethodGet, "", "", "Sec-Fetch-Site", "cross-site").Code, "a link to the page")
}

func TestAccessDecidesForEachSet(t *testing.T) {
	f := start(t)
	var sets []redis.QueueWorker
	access := map[string]Access{"hidden": Denied, "readable": Read, "hooks": Act, "odd": 7}
	for _, name := range []string{"hidden", "readable", "hooks", "odd"} {
		sets = append(sets, redis.QueueWorker{Client: f.set.Client, Set: name})
	}
	var err error
	f.handler, err = New(Options{Sets: sets, Access: func(_ *http.Request, set string) Access { return access[set] }})
	require.NoError(t, err)

	first := get[stats](f, "route=stats")
	require.Equal(t, "readable", first.Set)
	require.Equal(t, []string{"hooks"}, first.OtherSets)
	for set, want := range map[string]int{"hidden": 404, "odd": 404, "typo": 404, "readable": 403, "hooks": 204} {
		require.Equal(t, want, send(f.handler, "", http.MethodPost, "route=queue/pause&queue=acme&set="+set, "").Code, set)
	}
	require.True(t, f.status("acme").Paused)

	clear(access)
	require.Equal(t, http.StatusForbidden, send(f.handler, "", http.MethodGet, "", "").Code)
}

func TestBadInputChangesNothing(t *testing.T) {
	f := start(t)
	f.enqueue(enqueue.Job{Queue: "default", ID: "a"})
	for _, c := range []struct {
		method, query, body string
		status              int
	}{
		{"POST", "queue/pause", "", 400},
		{"POST", "queue/pause&queue=%7B", "", 400},
		{"DELETE", "job&id=a", "", 400},
		{"DELETE", "job&queue=default&id=b", "", 404},
		{"POST", "job/retry&queue=default&id=a", "", 409},
		{"POST", "job/reschedule&queue=default&id=a", "{}", 400},
		{"POST", "jobs/cancel&state=waiting", "", 400},
		{"POST", "jobs/cancel&state=waiting&queue=other&all=true", "", 400},
		{"POST", "jobs/cancel&state=failed&all=true", "", 400},
		{"POST", "jobs/cancel&state=done&queue=default", "", 400},
		{"POST", "jobs/retry&state=waiting&queue=default", "", 400},
		{"PUT", "queue/limits&queue=default", `{"max_running":-1}`, 400},
		{"POST", "jobs", `{"url_queue":"default","url_id":"%FF"}`, 400},
		{"POST", "jobs", `{"url_queue":"default","payload_base64":"` + strings.Repeat("A", maxBody) + `"}`, 400},
		{"GET", "jobs&state=failed", "", 400},
		{"GET", "stats&sort=size", "", 400},
	} {
		w := send(f.handler, token, c.method, "route="+c.query, c.body)
		require.Equal(t, c.status, w.Code, "%s: %s", c.query, w.Body)
	}
	s := f.status("default")
	s.Wait = 0
	require.Equal(t, redis.StreamStatus{Entries: 1}, s)
}

func TestAListShowsEachJobOnceOverItsPages(t *testing.T) {
	f := start(t)
	var want []string
	f.add(400, func(i int) enqueue.Job {
		j := enqueue.Job{Queue: fmt.Sprint("q&", max(0, i-330)), ID: strconv.Itoa(i), Task: []string{"die", ""}[i%2], Payload: []byte("down")}
		want = append(want, j.Queue+j.ID)
		return j
	})
	f.work()

	var listed []string
	for page := (jobPage{}); listed == nil || page.Next != ""; {
		page = get[jobPage](f, "route=jobs&state=failing&after="+page.Next)
		require.NotEmpty(t, page.Jobs)
		require.LessOrEqual(t, len(page.Jobs), jobsPerPage)
		for _, j := range page.Jobs {
			listed = append(listed, j.Queue+j.ID)
		}
	}
	require.ElementsMatch(t, want, listed)
}

func TestAChangeOfOneLimitKeepsTheOtherOfTheDefault(t *testing.T) {
	f := start(t)
	f.enqueue(enqueue.Job{Queue: "acme"})
	require.NoError(t, f.set.SetLimits(t.Context(), redis.Limits{Running: 3, PerSecond: 5}))
	require.Equal(t, setadmin.Limits{Running: 3, Rate: 5, IsDefault: true}, get[stats](f, "route=stats").Queues[0].Limits)

	require.Equal(t, http.StatusOK, send(f.handler, token, http.MethodPut, "route=queue/limits&queue=acme", `{"max_running":7}`).Code)
	require.Equal(t, redis.Limits{Running: 7, PerSecond: 5}, f.status("acme").Limits)
	require.Equal(t, setadmin.Limits{Running: 7, Rate: 5}, get[stats](f, "route=stats").Queues[0].Limits)
}

func TestABrokenQueueHidesNoOther(t *testing.T) {
	f := start(t)
	f.enqueue(enqueue.Job{Queue: "acme"}, enqueue.Job{Queue: "broken"})
	f.server.Text("SET", "hooks:{broken}", "no stream")

	s := get[stats](f, "route=stats&sort=name")
	require.Equal(t, 1, s.Uncounted)
	require.EqualValues(t, 1, s.Queues[0].Waiting)
	require.Contains(t, s.Queues[1].Error, "WRONGTYPE")
	require.Len(t, get[jobPage](f, "route=jobs&state=waiting").Jobs, 1)
	require.Contains(t, send(f.handler, token, http.MethodPost, "route=jobs/cancel&state=waiting&all=true", "").Body.String(), "1 of 2 queues")
}

func TestViewersShareTheirReads(t *testing.T) {
	f := start(t)
	f.add(300, func(i int) enqueue.Job { return enqueue.Job{Queue: fmt.Sprint("q", i%100), ID: strconv.Itoa(i)} })
	view := func() {
		for _, query := range []string{"route=stats&queue=q1", "route=jobs&state=waiting", "route=job&queue=q1&id=1"} {
			if w := send(f.handler, readToken, http.MethodGet, query, ""); w.Code != http.StatusOK {
				t.Error(w.Body)
			}
		}
	}
	began, before := time.Now(), f.commands()
	view()
	first := f.commands() - before

	var viewers sync.WaitGroup
	for range 200 {
		viewers.Go(view)
	}
	viewers.Wait()
	periods := int(time.Since(began)/maxAge) + 1
	require.Less(t, f.commands()-before, first*(2*periods))
}

// ageCensus makes the last census older by d, and returns when it began.
func (f *fixture) ageCensus(d time.Duration) time.Time {
	s := f.handler.(*handler).sets[0]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ended = time.Now().Add(-d)
	return s.mu.began
}

func TestReadersCountALargeSetAtABoundedRate(t *testing.T) {
	f := start(t)
	const period = 10 * time.Second
	f.add(censusRate*int(period/time.Second), func(i int) enqueue.Job { return enqueue.Job{Queue: fmt.Sprint("q", i)} })
	get[stats](f, "route=stats")

	began := f.ageCensus(maxAge + time.Millisecond)
	require.True(t, get[stats](f, "route=stats&exact=true").Counted.Equal(began))
	f.ageCensus(period + time.Millisecond)
	require.True(t, get[stats](f, "route=stats").Counted.After(began))

	w := send(f.handler, readToken, http.MethodGet, "route=job&id=a", "")
	require.Contains(t, w.Body.String(), "enter the job's queue too")
}

func TestADeletedQueueLeavesThePage(t *testing.T) {
	f := start(t)
	f.enqueue(enqueue.Job{Queue: "acme"})
	require.NoError(t, f.set.Queue("gone").Pause(t.Context()))
	require.Equal(t, 2, get[stats](f, "route=stats").QueueCount)

	require.NoError(t, f.set.Queue("gone").Delete(t.Context()))
	f.ageCensus(time.Minute)
	require.Equal(t, 1, get[stats](f, "route=stats").QueueCount)
}

func TestAFormThatIsSentAgainAddsNoSecondJob(t *testing.T) {
	f := start(t)
	const form = `{"url_queue":"acme","url_id":"a","random_id":true}`
	require.Equal(t, http.StatusCreated, send(f.handler, token, http.MethodPost, "route=jobs", form).Code)
	f.work()

	require.Equal(t, http.StatusOK, send(f.handler, token, http.MethodPost, "route=jobs", form).Code)
	require.Zero(t, f.status("acme").Entries)
}

func TestDifferentReadsShareABudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const viewers, cost = 100, 300
		r, began := newReads(), time.Now()
		var reading sync.WaitGroup
		for i := range viewers {
			reading.Go(func() {
				got, err := share(t.Context(), r, strconv.Itoa(i), func(context.Context) (int, int, error) { return i, cost, nil })
				if got != i || err != nil {
					t.Error(got, err)
				}
			})
		}
		reading.Wait()
		paid := (time.Since(began) + readBurst).Seconds() * readRate
		require.InDelta(t, viewers*cost, paid, (readsAtOnce+1)*cost)
	})
}
