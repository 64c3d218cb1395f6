//go:build unix

package queuepage

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/browser"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// page is the page of a set in a browser.
type page struct {
	*browser.Tab
	*fixture
	url string
}

// TestPage runs every scenario through a reverse proxy that strips a prefix, to a service that mounts the page
// under a path.
func TestPage(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes"}})
	tab := browser.Start(t)
	run := func(name string, scenario func(page)) {
		t.Run(name, func(t *testing.T) {
			tab.T = t
			p := page{Tab: tab, fixture: newFixture(t, server, name)}
			routes := http.NewServeMux()
			routes.HandleFunc("/admin/queues", func(w http.ResponseWriter, r *http.Request) { p.handler.ServeHTTP(w, r) })
			service := httptest.NewServer(routes)
			defer service.Close()
			to, err := url.Parse(service.URL)
			require.NoError(t, err)
			proxy := httptest.NewServer(http.StripPrefix("/ops", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to) }}))
			defer proxy.Close()

			p.url = strings.Replace(proxy.URL, "://", "://any:"+token+"@", 1) + "/ops/admin/queues"
			tab.Resize(1280)
			scenario(p)
			tab.Text(`location = "about:blank"`)
		})
	}
	run("incident", page.findsPausesAndRerunsAFailingTenant)
	run("tenants", page.searchesSortsAndPagesQueues)
	run("bulk", page.asksBeforeErasing)
	run("one job", page.steersOneJob)
	run("forms", page.submitsAndLimits)
	run("text", page.keepsTextAsText)
	run("reader", page.offersAReaderNoAction)
	run("sets", page.switchesBetweenSets)
	run("failed lookup", page.reschedulesAfterAFailedLookup)
	run("outage", page.recoversFromAnOutage)
}

func (p page) findsPausesAndRerunsAFailingTenant() {
	p.add(28, func(i int) enqueue.Job {
		return enqueue.Job{Queue: "acme", Payload: fmt.Appendf(nil, `Post "https://acme.example/in/%c%d": status 503`, 'a'+i%26, i)}
	})
	p.add(2, func(int) enqueue.Job { return enqueue.Job{Queue: "acme", Task: "die", Payload: []byte("no such user")} })
	p.enqueue(enqueue.Job{Queue: "other", Payload: []byte("timeout")}, enqueue.Job{Queue: "acme", Due: time.Now().Add(time.Hour)})
	p.work()

	p.Open(p.url)
	p.Until(`names("failing") === "acme,other" && /^28 × Post .*503 or similar\s+2 × no such user/.test(row("failing", "acme").cells[3].innerText)`)
	p.Until(`!/Retention|Workers|Replace|submitted|newest first/.test(document.body.innerText)`)
	p.Until(`press(row("queues", "acme"), "Pause")`)
	p.Until(`row("queues", "acme").cells[1].innerText === "paused"`)
	require.True(p.T, p.status("acme").Paused)

	p.Enter(`control(row("failing", "acme"), "28")`)
	p.Until(`el("jobs").rows.length === 28 && document.activeElement === el("jobs-heading") && press(document, "Run all now")`)
	p.Shows("notice", "Made ready 28 jobs")
	require.Contains(p.T, p.Text("questions"), "28 retrying jobs in queue acme")
	p.Until(`press(row("queues", "acme"), "2")`)
	p.Until(`press(document, "Retry all dead")`)
	p.Shows("notice", "Retried 2 jobs")
	p.Until(`press(row("queues", "acme"), "Resume")`)
	p.Shows("notice", "resumed")

	acme := p.status("acme")
	require.Equal(p.T, []int64{30, 1, 1}, []int64{acme.Waiting(), acme.Scheduled, p.status("other").Retrying})
	require.False(p.T, acme.Paused)
}

func (p page) searchesSortsAndPagesQueues() {
	p.enqueue(enqueue.Job{Queue: "Failing", Task: "die", Payload: []byte("down")})
	p.work()
	p.enqueue(enqueue.Job{Queue: "slow", Due: time.Now().Add(-time.Hour)})
	require.Eventually(p.T, func() bool { return p.status("slow").Wait > 500*time.Millisecond }, time.Minute, 10*time.Millisecond)
	p.add(62, func(i int) enqueue.Job { return enqueue.Job{Queue: fmt.Sprintf("t%02d", min(i, 59))} })

	p.Open(p.url)
	p.Until(`names("queues").startsWith("t59,slow,t00,") && el("queues-page").innerText === "page 1 of 3"`)
	p.Until(`choose("sort", "wait")`) // only once, since each choice discards the answer to the last
	p.Until(`names("queues").startsWith("slow,")`)
	p.Until(`choose("sort", "failures")`)
	p.Until(`names("queues").startsWith("Failing,")`)
	p.Until(`press(el("queues-next").parentNode, "Next")`)
	p.Until(`names("queues").startsWith("t23,")`)
	p.Until(`type("search", "FAIL")`)
	p.Until(`names("queues") === "Failing" && el("queues-next").disabled`)
}

func (p page) asksBeforeErasing() {
	p.add(150, func(i int) enqueue.Job { return enqueue.Job{Queue: []string{"a", "a", "b"}[i%3]} })
	p.Open(p.url + "#state=waiting")
	p.Until(`!(window.answer = false) && control(document, "Cancel all")`)
	p.enqueue(enqueue.Job{Queue: "c"})
	p.Until(`press(document, "Cancel all")`)
	p.Until(`questions.pop().startsWith("Cancel 151 waiting jobs in all queues")`)
	require.EqualValues(p.T, 100, p.status("a").Waiting())

	p.Until(`(window.answer = true) && press(row("queues", "b"), "50")`)
	p.Until(`el("jobs").rows.length === 50 && press(document, "Cancel all")`)
	p.Shows("notice", "Canceled 50 jobs")
	require.EqualValues(p.T, 100, p.status("a").Waiting())
	p.Until(`choose("filter-queue", "")`)
	p.Until(`press(document, "Cancel all")`)
	p.Shows("notice", "Canceled 101 jobs")
	require.Zero(p.T, p.status("a").Entries+p.status("b").Entries+p.status("c").Entries)
}

func (p page) steersOneJob() {
	later := time.Now().Add(time.Hour)
	p.enqueue(enqueue.Job{Queue: "a/1", ID: "x/y", Due: later}, enqueue.Job{Queue: "b", ID: "x/y", Due: later},
		enqueue.Job{Queue: "b", ID: "dead", Task: "die", Payload: []byte("down")}, enqueue.Job{Queue: "b", ID: "fine"})
	p.work()

	p.Open(p.url + "#job=a%2F1/x/y")
	p.Until(`(el("reschedule-due").value = "2099-01-02T03:04") && press(el("detail"), "Reschedule")`)
	p.Shows("notice", "2099")
	require.Equal(p.T, 2099, p.job("a/1", "x/y").Time.Year())
	p.Until(`press(el("detail"), "Run now")`)
	p.Until(`row("detail-facts", "state").cells[1].innerText === "waiting"`)
	require.Equal(p.T, redis.Scheduled, p.job("b", "x/y").State)

	p.Until(`type("id", "x/y") && press(el("lookup"), "Look up")`)
	p.Shows("notice", "several queues")
	p.Until(`type("id", "fine") && press(el("lookup"), "Look up")`)
	p.Until(`row("detail-facts", "state").cells[1].innerText === "done"`)
	p.Until(`type("id", "dead ") && press(el("lookup"), "Look up")`)
	p.Shows("notice", "white space")
	p.Until(`location.hash === "#job=b/dead" && row("detail-facts", "last error").innerText.includes("down")`)
	p.Until(`[...document.querySelectorAll("button")].filter(b => b.checkVisibility()).every(b => inView(b) && reachable(b))`)
	p.Until(`press(el("detail"), "Retry")`)
	p.Shows("notice", "will run again")
	require.Equal(p.T, redis.Waiting, p.job("b", "dead").State)

	p.Open(p.url + "#state=scheduled")
	p.Click(p.PointAt(`control(row("jobs", "x/y"), "Cancel")`))
	p.Until(`row("jobs", "x/y").cells[2].innerText === "canceled"`)
	p.Move(browser.Point{X: 1, Y: 1})
	require.Empty(p.T, p.job("b", "x/y").State)
	require.Equal(p.T, redis.Waiting, p.job("a/1", "x/y").State)
}

func (p page) submitsAndLimits() {
	const id = `bin\x64\setup.exe`
	p.Open(p.url)
	p.Shows("state", "no queues")
	p.Until(`type("new-queue", "acme") && type("new-id", %q) && type("new-task", "ship") && type("new-payload", "grüß") && press(el("new"), "Submit")`, id)
	p.Shows("notice", "is submitted")
	j := p.job("acme", id)
	require.Equal(p.T, "ship grüß", j.Task()+" "+string(j.Payload()))
	p.Until(`press(el("new"), "Submit")`)
	p.Shows("notice", "already exists")

	p.Until(`!(window.answer = false) && type("limits-queue", "acne") && type("limits-running", "3") && press(el("limits"), "Save")`)
	p.Shows("notice", "Did you mean acme?")
	require.Zero(p.T, p.status("acne").Limits)
	p.Until(`press(row("queues", "acme"), "Limits") && type("limits-rate", "2.5") && press(el("limits"), "Save")`)
	p.Shows("queues", "2.5/s")
	require.Equal(p.T, redis.Limits{PerSecond: 2.5}, p.status("acme").Limits)
}

func (p page) keepsTextAsText() {
	const markup = `<i>&"'#%41+`
	p.enqueue(enqueue.Job{Queue: markup, ID: markup, Task: markup, Payload: []byte(markup), Headers: map[string]string{markup: markup}})
	p.work()
	p.Resize(360)
	p.Open(p.url)
	p.Until(`[el("failing").querySelector("a[href*=job]"), ...el("jobs").querySelectorAll("pre, button")].every(inView)`)
	p.Until(`press(row("jobs", %q), "Details")`, markup)
	p.Until(`el("detail").innerText.split(%q).length === 8 && !document.querySelector("i") && document.documentElement.scrollWidth <= 360`, markup)
	p.Until(`press(el("detail"), "Cancel")`)
	p.Shows("detail", "no longer exists")
	require.Zero(p.T, p.status(markup).Entries)
}

func (p page) offersAReaderNoAction() {
	p.enqueue(enqueue.Job{Queue: "acme", ID: "a"})
	p.Open(strings.Replace(p.url, token, readToken, 1) + "#state=waiting&job=acme/a")
	p.Shows("state", "you may only read")
	p.Until(`row("jobs", "a") && row("detail-facts", "id")`)
	require.Equal(p.T, "Close,Details,Look up,Next,Previous",
		p.Text(`[...new Set([...document.querySelectorAll("button")].filter(b => b.checkVisibility()).map(b => b.textContent))].sort()`))
}

func (p page) switchesBetweenSets() {
	other := newFixture(p.T, p.server, "a & b")
	p.enqueue(enqueue.Job{Queue: "acme"})
	other.enqueue(enqueue.Job{Queue: "acme"})
	var err error
	p.handler, err = New(Options{Sets: []redis.QueueWorker{p.set, other.set}, Token: token})
	require.NoError(p.T, err)

	p.Open(p.url)
	p.Until(`press(el("sets"), "a & b")`)
	p.Until(`el("name").innerText === "a & b" && press(row("queues", "acme"), "Pause")`)
	p.Shows("notice", "paused")
	require.True(p.T, other.status("acme").Paused)
	require.False(p.T, p.status("acme").Paused)
}

func (p page) recoversFromAnOutage() {
	p.enqueue(enqueue.Job{Queue: "acme"})
	p.Open(p.url)
	p.Shows("queues", "acme")
	p.server.Kill9()
	p.Until(`press(row("queues", "acme"), "Pause")`)
	p.Until(`el("notice").className === "bad" && /stale.*Redis does not answer/.test(el("stale").innerText)`)

	p.server.Restart()
	p.Until(`!el("stale").innerText && el("notice").className === "" && row("queues", "acme").cells[1].innerText === "active"`)
}

// The refresh that opens the job must learn its queue, since the lookup has not.
func (p page) reschedulesAfterAFailedLookup() {
	p.enqueue(enqueue.Job{ID: "later", Queue: "acme", Due: time.Now().Add(time.Hour)})
	p.Open(p.url)
	p.Until(`(send => window.fetch = (url, options) => url.search.includes("later") ? (window.fetch = send, Promise.reject(new Error("offline"))) : send(url, options))(fetch)`)
	p.Until(`type("id", "later") && press(el("lookup"), "Look up")`)
	p.Until(`(el("reschedule-due").value = "2099-01-02T03:04", press(el("detail"), "Reschedule"))`)
	p.Until(`el("notice").innerText && !el("notice").innerText.includes("offline")`)
	require.Regexp(p.T, "^The job is due on .*2099", p.Text(`el("notice").innerText`))
}
