//go:build unix

package main

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/browser"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
)

// page is the page of a real "jobd api" in a browser, with a client as the witness.
type page struct {
	*browser.Tab
	cluster *nodes
	c       *jobs.Client
	url     string
}

// TestPage runs each scenario plainly, and most of them with a token and TLS too.
func TestPage(t *testing.T) {
	t.Parallel()
	for _, access := range []string{"plain", "token and TLS"} {
		t.Run(access, func(t *testing.T) {
			testserver.SkipIfShort(t)
			b := browser.Start(t)
			run := func(name string, size int, scenario func(page)) {
				t.Run(name, func(t *testing.T) {
					b.T = t
					p := page{Tab: b, cluster: startNodes(t, size, time.Second)}
					p.c = testnode.Connect(t, jobs.Options{Addrs: p.cluster.addrs})
					var flags []string
					if access != "plain" {
						cert := testserver.NewCertificate(t)
						flags = []string{"--token-file", apiTokenFile(t, apiToken), "--tls-cert", cert.CertFile, "--tls-key", cert.KeyFile}
					}
					_, url := p.cluster.startAPI(flags...)
					p.url = strings.Replace(url, "https://", "https://any:"+apiToken+"@", 1) + "/"
					b.Resize(1200)
					scenario(p)
				})
			}
			run("link", 1, page.linkOpensItsJob)
			run("counts", 1, page.listAndActionMatchTheCount)
			run("limits", 1, page.savesOnlyWhatWasTyped)
			run("address", 1, page.addressFollowsJobAndFilters)
			run("existing id", 1, page.saysThatAJobExists)
			run("causes", 1, page.groupsAllCauses)
			run("retries", 1, page.runsRetriesNow)
			run("outage", 3, page.recoversFromAnOutage)
			run("names", 1, page.tellsQueuesApart)
			run("full", 1, page.saysWhySubmitsAreRefused)
			run("pasted names", 1, page.takesNamesAsShown)
			if access == "plain" {
				run("commonest error", 1, page.leadsWithTheCommonestError)
				run("back", 1, page.revealsTheListAndGoesBack)
				run("success", 1, page.showsTheOutputOfASuccess)
				run("resting pointer", 1, page.keepsRowsUnderThePointer)
				run("focus", 1, page.keepsTheFocusOnItsButton)
				run("moving pointer", 1, page.refreshesUnderAMovingPointer)
				run("due retries", 1, page.countsRetriesThatAreDue)
				run("similar errors", 1, page.groupsSimilarErrors)
				run("backslashes", 1, page.storesTheTypedID)
				run("canceled row", 1, page.saysWhatBecameOfARow)
				run("keyboard", 1, page.movesTheFocus)
				run("typos", 1, page.namesTheLikelyTypo)
				run("layout", 1, page.keepsEverythingInView)
				run("path prefix", 1, page.worksBehindAProxy)
				run("dead API", 1, page.connectionShowsADeadAPI)
				run("late answer", 1, page.keepsWhatFollowedALateAnswer)
			}
		})
	}
}

func (p page) submit(all ...jobs.Job) {
	for _, j := range all {
		_, err := p.c.Submit(p.T.Context(), j)
		require.NoError(p.T, err)
	}
}

// fail submits n jobs like j, and fails their first runs with the given outputs.
func (p page) fail(n int, j jobs.Job, output func(i int) string) {
	for range n {
		p.submit(j)
	}
	leased, err := p.c.Lease(p.T.Context(), jobs.Lease{Queue: j.Queue, Count: n, For: time.Hour})
	require.NoError(p.T, err)
	require.Len(p.T, leased, n)
	for i := range leased {
		require.NoError(p.T, p.c.Fail(p.T.Context(), &leased[i], []byte(output(i))))
	}
}

func (p page) ids(state jobs.State) (ids []string) {
	for j, err := range p.c.All(p.T.Context(), jobs.Query{State: state}) {
		require.NoError(p.T, err)
		ids = append(ids, j.ID)
	}
	return ids
}

func (p page) limits(queue string) jobs.QueueLimits {
	l, err := p.c.Limits(p.T.Context(), queue)
	require.NoError(p.T, err)
	return l
}

func (p page) linkOpensItsJob() {
	p.submit(jobs.Job{ID: "import", Queue: "q"})
	var want []string
	for link, id := range map[string]string{
		"import/7": "import/7", "import%2f8": "import/8", "import:a+b'c": "import:a+b'c", "import é&state=x#y": "import é&state=x#y",
		"import%": "import%", "import%41": "import%41", "import%FF": "import\xff",
	} {
		p.submit(jobs.Job{ID: id, Queue: "q"})
		p.Open(p.url + "#job=" + link)
		p.Until(`press(el("detail"), "Cancel")`)
		p.Shows("notice", "is canceled")
		want = append(want, id)
		require.Equal(p.T, want, p.ids(jobs.Canceled))
	}
}

func (p page) listAndActionMatchTheCount() {
	later := time.Now().Add(time.Hour)
	p.submit(jobs.Job{ID: "d1", Queue: "q", Due: later}, jobs.Job{ID: "other", Queue: "o", Due: later})
	for i := range 120 {
		p.submit(jobs.Job{ID: fmt.Sprint("r", i), Queue: "q"})
	}
	p.submit(jobs.Job{ID: "d2", Queue: "q", Due: later})

	p.Open(p.url)
	p.Until(`press(row("queues", "q"), "2")`)
	p.Until(`names("jobs") === "d1,d2"`)
	p.Until(`press(document, "Cancel all")`)
	p.Shows("notice", "Canceled 2 jobs")
	require.Equal(p.T, []string{"d1", "d2"}, p.ids(jobs.Canceled))
	require.Contains(p.T, p.Text("questions"), "Cancel 2 delayed jobs in queue q?")

	p.submit(jobs.Job{ID: "d3", Queue: "q", Due: later})
	p.Until(`press(row("queues", "q"), "120")`)
	p.Until(`el("jobs").rows.length === 100 && press(document, "Cancel all")`)
	p.Shows("notice", "Canceled 120 jobs")
	require.Equal(p.T, []string{"other", "d3"}, p.ids(jobs.Waiting))
}

func (p page) savesOnlyWhatWasTyped() {
	require.NoError(p.T, p.c.SetLimits(p.T.Context(), "mail", jobs.QueueLimits{Running: 3, Rate: 2}))
	p.Open(p.url)
	p.Shows("queues", "3 at once")
	p.Until(`type("limits-running", "7") && type("limits-queue", "mail") && (el("limits-rate").focus(), press(el("limits"), "Save"))`)
	p.Shows("notice", "Limits saved")
	require.Equal(p.T, jobs.QueueLimits{Running: 7, Rate: 2}, p.limits("mail"))

	p.Until(`press(row("queues", "mail"), "Limits") && type("limits-running", "8")`)
	require.NoError(p.T, p.c.SetLimits(p.T.Context(), "mail", jobs.QueueLimits{Running: 7, Rate: 5}))
	p.Until(`press(el("limits"), "Save")`)
	p.Shows("notice", "8 at once")
	require.Equal(p.T, jobs.QueueLimits{Running: 8, Rate: 5}, p.limits("mail"))

	p.Until(`type("limits-rate", "") && press(el("limits"), "Save")`)
	p.Shows("notice", "8 at once.")
	require.Equal(p.T, jobs.QueueLimits{Running: 8}, p.limits("mail"))
}

func (p page) addressFollowsJobAndFilters() {
	p.submit(jobs.Job{ID: "first", Queue: "q"}, jobs.Job{ID: "second/b", Queue: "q"}, jobs.Job{ID: "other", Queue: "o"})
	p.Open(p.url + "#job=first")
	p.Shows("detail", "first")
	p.Until(`press(el("detail"), "Close") && location.hash === ""`)
	p.Until(`press(row("queues", "q"), "2")`)
	p.Until(`(el("filter-order").value = "newest", el("filter-order").dispatchEvent(new Event("change")))`)
	p.Until(`press(row("jobs", "second/b"), "Details")`)
	p.Reload()
	p.Shows("detail", "second/b")
	p.Until(`names("jobs") === "second/b,first"`)
}

func (p page) saysThatAJobExists() {
	p.submit(jobs.Job{ID: "a", Queue: "default", Tries: 3})
	for _, change := range []string{`type("new-tries", "9")`, `type("new-payload", "other")`} {
		p.Open(p.url)
		p.Until(`type("new-id", "a") && %s && press(el("new"), "Submit")`, change)
		p.Until(`/exists and is unchanged.*Replace/.test(el("notice").innerText)`)
	}
	p.Until(`type("new-id", "b") && press(el("new"), "Submit")`)
	p.Shows("notice", "Job b is submitted")
}

func (p page) groupsAllCauses() {
	p.fail(180, jobs.Job{Queue: "mail", Tries: 1}, func(int) string { return "smtp is down" })
	p.fail(50, jobs.Job{Queue: "mail", Tries: 1}, func(int) string { return "no such address" })
	p.fail(27, jobs.Job{Queue: "rows", Tries: 1}, func(i int) string { return fmt.Sprintf("row %d is invalid", i) })
	p.Open(p.url)
	p.Until(`/180 × smtp is down\s+50 × no such address\s+looked at 230 of 230 jobs/.test(el("failing").innerText)`)
	p.Until(`/27 × row \d+ is invalid or with other numbers/.test(el("failing").innerText)`)
}

func (p page) runsRetriesNow() {
	p.fail(30, jobs.Job{Queue: "mail", Backoff: time.Hour}, func(int) string { return "down" })
	p.submit(jobs.Job{ID: "tomorrow", Queue: "mail", Due: time.Now().Add(24 * time.Hour)})
	p.Open(p.url)
	p.Until(`press(document, "Run all now")`)
	p.Shows("notice", "Made ready 30 jobs")
	require.Contains(p.T, p.Text("questions"), "30 retrying jobs")
	leased, err := p.c.Lease(p.T.Context(), jobs.Lease{Queue: "mail", Count: 100, For: time.Hour})
	require.NoError(p.T, err)
	require.Len(p.T, leased, 30)
}

func (p page) recoversFromAnOutage() {
	p.submit(jobs.Job{ID: "first", Queue: "q"}, jobs.Job{ID: "second", Queue: "q"})
	testnode.Mark(p.T, p.c, p.cluster.addrs)
	p.Resize(360)
	p.Open(p.url + "#job=first")
	p.Shows("detail", "first")
	p.Shows("queues", "Pause")
	lost := p.cluster.Nodes[:2]
	kill := func() {
		for _, n := range lost {
			n.Process().Kill()
		}
		p.Shows("stale", "stale")
	}

	kill()
	p.Shows("stale", "failed")
	p.Until(`[...el("detail").querySelectorAll("button")].every(reachable) && press(el("detail"), "Close")`)
	p.Until(`reachable(control(el("queues"), "Pause")) && press(el("queues"), "Pause")`)
	p.Until(`el("notice").className === "bad" && document.documentElement.scrollWidth <= 360`)
	p.Until(`location.hash = "#job=second"`)
	p.Until(`el("notice").className === "bad" && el("detail").hidden`)
	p.cluster.restart(lost...)
	p.Shows("detail", "second")
	p.Until(`el("notice").className === "" && !el("stale").innerText`)

	// Only heartbeats reach the client now, with long pauses between them.
	kill()
	p.Open(p.url + "connection")
	p.Until(`Number(document.body.innerText.match(/No answer for ([\d.]+)\ss/)[1]) > 16`)
	p.cluster.restart(lost...)
	p.Until(`document.body.innerText.includes("Connected to")`)
}

func (p page) tellsQueuesApart() {
	shown := map[string]string{"mail": "mail", "mail ": `mail\u0020`, "m\xfe": `m\xfe`, "m\xff": `m\xff`, `m\xff`: `m\u005cxff`, "ma\u200bil": `ma\u200bil`}
	for queue := range shown {
		p.submit(jobs.Job{Queue: queue})
	}
	p.Open(p.url + "#state=waiting")
	limit := 0
	for queue, name := range shown {
		limit++
		p.Until(`[...el("jobs").rows].some(r => r.cells[1].innerText === %q)`, name)
		p.Until(`press(row("queues", %q), "Limits") && type("limits-running", "%d") && press(el("limits"), "Save")`, name, limit)
		p.Shows("notice", fmt.Sprintf("%s: %d at once", name, limit))
		require.Equal(p.T, limit, p.limits(queue).Running, name)
	}
}

func (p page) saysWhySubmitsAreRefused() {
	node := p.cluster.Nodes[0]
	node.Process().Kill()
	require.NoError(p.T, node.Start(p.T.Context(), p.cluster.Nodes, "--max-jobs", "2"))
	p.submit(jobs.Job{ID: "a", Queue: "q"}, jobs.Job{ID: "b", Queue: "q"})
	p.Open(p.url)
	p.Until(`/Submits are refused.*--max-jobs 2/.test(document.body.innerText)`)
	require.NoError(p.T, p.c.Cancel(p.T.Context(), "a"))
	p.Until(`!document.body.innerText.includes("Submits are refused")`)
}

func (p page) leadsWithTheCommonestError() {
	status := func(i int) int { return map[bool]int{true: 401, false: 503}[i < 28] }
	for queue, format := range map[string]string{
		"plain":  "HTTP %[2]d",
		"users":  "10:00:%02[1]d user %[1]d: got %[2]d",
		"json":   "{\n  \"error\": {\n    \"code\": %[2]d,\n    \"message\": \"No way\"\n  },\n  \"request\": \"r%[1]dx\"\n}\n",
		"prefix": "sending\nrefused: [\n  {\n    \"field\": \"f%[2]d\"\n  }\n]",
		"html":   "<html>\n<head><title>%[2]d Refused</title></head>\n<body>\n<hr><center>gateway</center>\n</body>\n</html>\n",
		"xml":    "<Error>\n  <Cause>Rule %[2]d</Cause>\n</Error>",
		"cut":    "{\n" + strings.Repeat("  \"filler\": true,\n", 100) + "  \"detail\": \"Quota %[2]d\"\n}",
	} {
		p.fail(30, jobs.Job{Queue: queue, Tries: 1}, func(i int) string { return fmt.Sprintf(format, i, status(i)) })
	}

	p.Open(p.url)
	for queue, want := range map[string]string{
		"plain":  `^28 × HTTP 401\s+2 × HTTP 503\s`,
		"users":  `^28 × \S+ user \d+: got 401 or with other numbers\s+2 × .* got 503`,
		"json":   `^28 × 401: No way\s+2 × 503: No way\s`,
		"prefix": `^28 × refused: \[ { "field": "f401" } \]\s+2 × `,
		"html":   `^28 × 401 Refused\s+2 × 503 Refused\s`,
		"xml":    `^28 × <Cause>Rule 401<`,
		"cut":    `^28 × Quota 401\s+2 × Quota 503\s`,
	} {
		p.Until(`/%s/.test(row("failing", %q).cells[4].innerText)`, want, queue)
	}
}

func (p page) takesNamesAsShown() {
	p.Open(p.url)
	var want []string
	for name, shown := range map[string]string{"a ": `a\u0020`, "b\xff": `b\xff`, `b\xff`: `b\u005cxff`, "c\u200b+%41": `c\u200b+%41`} {
		const beforeTheFirstRefresh = `(stats = undefined, true) && `
		p.Until(beforeTheFirstRefresh+`type("new-id", %q) && type("new-queue", %[1]q) && press(el("new"), "Submit")`, shown)
		p.Shows("notice", "Job "+shown+" is submitted")
		j, err := p.c.Get(p.T.Context(), name)
		require.NoError(p.T, err)
		require.Equal(p.T, name, j.Queue)

		p.Until(`press(el("detail"), "Close") && type("id", %q) && press(el("lookup"), "Look up")`, shown)
		p.Until(`!el("detail").hidden && press(el("detail"), "Cancel")`)
		p.Shows("notice", "is canceled")
		want = append(want, name)
		require.Equal(p.T, want, p.ids(jobs.Canceled))
	}

	// An id from elsewhere may have a backslash of its own.
	p.submit(jobs.Job{ID: `d\x41`, Queue: "q"})
	p.Until(`type("id", %q) && press(el("lookup"), "Look up")`, `d\x41`)
	p.Shows("detail", `d\u005cx41`)
}

func (p page) revealsTheListAndGoesBack() {
	for i := range 35 {
		p.submit(jobs.Job{Queue: fmt.Sprint("other", i)})
	}
	for i := range 110 {
		p.submit(jobs.Job{ID: fmt.Sprint("j", i), Queue: "mail"})
	}
	const inView = `(r => r.top > 0 && r.bottom < innerHeight)(row("jobs", "j5").getBoundingClientRect())`

	p.Open(p.url)
	p.Click(p.PointAt(`control(row("queues", "mail"), "110")`))
	p.Until(inView)
	p.Open(p.Text("location.href"))
	p.Until(inView)

	p.Open(p.url)
	p.Until(`press(row("queues", "mail"), "110")`)
	p.Until(`row("jobs", "j0") && press(document, "Next")`)
	p.Until(`press(row("jobs", "j105"), "Details")`)
	p.Shows("detail", "j105")
	p.Until(`press(row("jobs", "j106"), "j106")`)
	p.Shows("detail", "j106")
	p.Text("history.back()")
	p.Until(`el("detail").hidden && location.hash === "#state=ready&queue=mail" && el("page").innerText === "page 2"`)
	p.Text("history.forward()")
	p.Shows("detail", "j106")
	p.Text("history.go(-2)")
	p.Until(`el("detail").hidden && location.hash === "" && el("filter-state").value === "failing" && names("jobs") === "none"`)
}

func (p page) showsTheOutputOfASuccess() {
	for id, output := range map[string]string{"same": "busy", "silent": ""} {
		p.fail(1, jobs.Job{ID: id, Queue: id, Backoff: time.Millisecond}, func(int) string { return "busy" })
		leased, err := p.c.Lease(p.T.Context(), jobs.Lease{Queue: id, Count: 1, For: time.Hour, Wait: time.Minute})
		require.NoError(p.T, err)
		require.NoError(p.T, p.c.Done(p.T.Context(), &leased[0], []byte(output)))

		p.Open(p.url + "#state=done&job=" + id)
		p.Until(`row("jobs", %q).cells[5].innerText === %q`, id, output)
		p.Until(`row("detail-facts", "output").cells[1].innerText.trim() === %q`, cmp.Or(output, "none"))
	}
}

func (p page) keepsRowsUnderThePointer() {
	failJob := func(id, queue string) {
		p.fail(1, jobs.Job{ID: id, Queue: queue, Tries: 1}, func(int) string { return "down" })
	}
	p.submit(jobs.Job{Queue: "m"}, jobs.Job{Queue: "n"})
	p.Open(p.url)

	// Rows appear above it, in its own table and in an earlier one.
	pause := p.PointAt(`control(row("queues", "n"), "Pause")`)
	failJob("first", "a")
	failJob("second", "b")
	p.Until(`row("queues", "b") && row("failing", "b")`)
	p.Click(pause)
	p.Shows("notice", "Queue n is paused")
	stats, err := p.c.Stats(p.T.Context())
	require.NoError(p.T, err)
	require.Equal(p.T, []string{"n"}, stats.Paused)
	p.Move(browser.Point{X: 1, Y: 1})
	p.Until(`names("queues") === "a,b,m,n"`)

	retry := p.PointAt(`control(row("jobs", "second"), "Retry")`)
	failJob("third", "c")
	p.Until(`row("jobs", "third")`)
	p.Click(retry)
	p.Shows("notice", "Job second will run again")

	// The row has left the list, and no other takes its place.
	p.Until(`!row("failing", "b")`)
	p.Until(`(b => b.disabled && b.value === "second")(document.elementFromPoint(%v, %v))`, retry.X, retry.Y)
	require.Equal(p.T, []string{"first", "third"}, p.ids(jobs.Failed))

	// Rows vanish above it, while the page cannot scroll up.
	p.Text("scrollTo(0, 0)")
	resume := p.PointAt(`control(row("queues", "n"), "Resume")`)
	for _, id := range []string{"first", "third"} {
		require.NoError(p.T, p.c.Cancel(p.T.Context(), id))
	}
	p.Shows("failing", "No job has failed")
	p.Click(resume)
	p.Shows("notice", "Queue n is resumed")
}

func (p page) keepsTheFocusOnItsButton() {
	p.submit(jobs.Job{Queue: "m"}, jobs.Job{Queue: "n"})
	p.Open(p.url)
	p.Until(`!control(row("queues", "n"), "Pause").focus()`)
	p.submit(jobs.Job{Queue: "a"})
	p.Until(`row("queues", "a")`)
	require.Equal(p.T, "true", p.Text(`document.activeElement === control(row("queues", "n"), "Pause")`))
}

func (p page) refreshesUnderAMovingPointer() {
	p.submit(jobs.Job{Queue: "q"})
	p.Open(p.url)
	p.PointAt(`control(row("queues", "q"), "Pause")`)
	p.Until(`setInterval(() => control(el("queues"), "Pause").dispatchEvent(new PointerEvent("pointermove", { bubbles: true })), 20)`)

	// Each count takes a refresh, so together they outlast the page's patience with the server.
	for count := 2; count <= 5; count++ {
		p.submit(jobs.Job{Queue: "q"})
		p.Until(`row("queues", "q").cells[2].innerText === "%d"`, count)
		require.Empty(p.T, p.Text(`el("stale").innerText`))
	}
}

func (p page) connectionShowsADeadAPI() {
	api, url := p.cluster.startAPI()
	p.Open(url + "/connection")
	p.Until(`document.querySelector("section.good").innerText.includes("Connected to")`)
	api.Kill()
	p.Until(`!document.querySelector(".good") && document.querySelector("section").innerText.includes("Unknown")`)
	require.NotContains(p.T, p.Text(`document.querySelector("section").innerText`), "Connected")
}
