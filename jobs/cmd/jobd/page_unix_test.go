//go:build unix

package main

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
)

// page is the page of a real "jobd api" in a browser, with a client as the witness.
type page struct {
	*browser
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
			b := startBrowser(t)
			run := func(name string, size int, scenario func(page)) {
				t.Run(name, func(t *testing.T) {
					b.t = t
					p := page{browser: b, cluster: startNodes(t, size, time.Second)}
					p.c = testnode.Connect(t, jobs.Options{Addrs: p.cluster.addrs})
					var flags []string
					if access != "plain" {
						cert := testserver.NewCertificate(t)
						flags = []string{"--token-file", apiTokenFile(t, apiToken), "--tls-cert", cert.CertFile, "--tls-key", cert.KeyFile}
					}
					_, url := p.cluster.startAPI(flags...)
					p.url = strings.Replace(url, "https://", "https://any:"+apiToken+"@", 1) + "/"
					b.resize(1200)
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
				run("dead API", 1, page.connectionShowsADeadAPI)
			}
		})
	}
}

func (p page) submit(all ...jobs.Job) {
	for _, j := range all {
		_, err := p.c.Submit(p.t.Context(), j)
		require.NoError(p.t, err)
	}
}

// fail submits n jobs like j, and fails their first runs with the given outputs.
func (p page) fail(n int, j jobs.Job, output func(i int) string) {
	for range n {
		p.submit(j)
	}
	leased, err := p.c.Lease(p.t.Context(), jobs.Lease{Queue: j.Queue, Count: n, For: time.Hour})
	require.NoError(p.t, err)
	require.Len(p.t, leased, n)
	for i := range leased {
		require.NoError(p.t, p.c.Fail(p.t.Context(), &leased[i], []byte(output(i))))
	}
}

func (p page) ids(state jobs.State) (ids []string) {
	for j, err := range p.c.All(p.t.Context(), jobs.Query{State: state}) {
		require.NoError(p.t, err)
		ids = append(ids, j.ID)
	}
	return ids
}

func (p page) limits(queue string) jobs.QueueLimits {
	l, err := p.c.Limits(p.t.Context(), queue)
	require.NoError(p.t, err)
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
		p.open(p.url + "#job=" + link)
		p.until(`press(el("detail"), "Cancel")`)
		p.shows("notice", "is canceled")
		want = append(want, id)
		require.Equal(p.t, want, p.ids(jobs.Canceled))
	}
}

func (p page) listAndActionMatchTheCount() {
	later := time.Now().Add(time.Hour)
	p.submit(jobs.Job{ID: "d1", Queue: "q", Due: later}, jobs.Job{ID: "other", Queue: "o", Due: later})
	for i := range 120 {
		p.submit(jobs.Job{ID: fmt.Sprint("r", i), Queue: "q"})
	}
	p.submit(jobs.Job{ID: "d2", Queue: "q", Due: later})

	p.open(p.url)
	p.until(`press(row("queues", "q"), "2")`)
	p.until(`names("jobs") === "d1,d2"`)
	p.until(`press(document, "Cancel all")`)
	p.shows("notice", "Canceled 2 jobs")
	require.Equal(p.t, []string{"d1", "d2"}, p.ids(jobs.Canceled))
	require.Contains(p.t, p.text("questions"), "Cancel 2 delayed jobs in queue q?")

	p.submit(jobs.Job{ID: "d3", Queue: "q", Due: later})
	p.until(`press(row("queues", "q"), "120")`)
	p.until(`el("jobs").rows.length === 100 && press(document, "Cancel all")`)
	p.shows("notice", "Canceled 120 jobs")
	require.Equal(p.t, []string{"other", "d3"}, p.ids(jobs.Waiting))
}

func (p page) savesOnlyWhatWasTyped() {
	require.NoError(p.t, p.c.SetLimits(p.t.Context(), "mail", jobs.QueueLimits{Running: 3, Rate: 2}))
	p.open(p.url)
	p.shows("queues", "3 at once")
	p.until(`type("limits-running", "7") && type("limits-queue", "mail") && (el("limits-rate").focus(), press(el("limits"), "Save"))`)
	p.shows("notice", "Limits saved")
	require.Equal(p.t, jobs.QueueLimits{Running: 7, Rate: 2}, p.limits("mail"))

	p.until(`press(row("queues", "mail"), "Limits") && type("limits-running", "8")`)
	require.NoError(p.t, p.c.SetLimits(p.t.Context(), "mail", jobs.QueueLimits{Running: 7, Rate: 5}))
	p.until(`press(el("limits"), "Save")`)
	p.shows("notice", "8 at once")
	require.Equal(p.t, jobs.QueueLimits{Running: 8, Rate: 5}, p.limits("mail"))

	p.until(`type("limits-rate", "") && press(el("limits"), "Save")`)
	p.shows("notice", "8 at once.")
	require.Equal(p.t, jobs.QueueLimits{Running: 8}, p.limits("mail"))
}

func (p page) addressFollowsJobAndFilters() {
	p.submit(jobs.Job{ID: "first", Queue: "q"}, jobs.Job{ID: "second/b", Queue: "q"}, jobs.Job{ID: "other", Queue: "o"})
	p.open(p.url + "#job=first")
	p.shows("detail", "first")
	p.until(`press(el("detail"), "Close") && location.hash === ""`)
	p.until(`press(row("queues", "q"), "2")`)
	p.until(`(el("filter-order").value = "newest", el("filter-order").dispatchEvent(new Event("change")))`)
	p.until(`press(row("jobs", "second/b"), "Details")`)
	p.reload()
	p.shows("detail", "second/b")
	p.until(`names("jobs") === "second/b,first"`)
}

func (p page) saysThatAJobExists() {
	p.submit(jobs.Job{ID: "a", Queue: "default", Tries: 3})
	for _, change := range []string{`type("new-tries", "9")`, `type("new-payload", "other")`} {
		p.open(p.url)
		p.until(`type("new-id", "a") && %s && press(el("new"), "Submit")`, change)
		p.until(`/exists and is unchanged.*Replace/.test(el("notice").innerText)`)
	}
	p.until(`type("new-id", "b") && press(el("new"), "Submit")`)
	p.shows("notice", "Job b is submitted")
}

func (p page) groupsAllCauses() {
	p.fail(180, jobs.Job{Queue: "mail", Tries: 1}, func(int) string { return "smtp is down" })
	p.fail(50, jobs.Job{Queue: "mail", Tries: 1}, func(int) string { return "no such address" })
	p.fail(27, jobs.Job{Queue: "rows", Tries: 1}, func(i int) string { return fmt.Sprintf("row %d is invalid", i) })
	p.open(p.url)
	p.until(`/180 × smtp is down\s+50 × no such address\s+looked at 230 of 230 jobs/.test(el("failing").innerText)`)
	p.until(`/27 × row \d+ is invalid or with other numbers/.test(el("failing").innerText)`)
}

func (p page) runsRetriesNow() {
	p.fail(30, jobs.Job{Queue: "mail", Backoff: time.Hour}, func(int) string { return "down" })
	p.submit(jobs.Job{ID: "tomorrow", Queue: "mail", Due: time.Now().Add(24 * time.Hour)})
	p.open(p.url)
	p.until(`press(document, "Run all now")`)
	p.shows("notice", "Made ready 30 jobs")
	require.Contains(p.t, p.text("questions"), "30 retrying jobs")
	leased, err := p.c.Lease(p.t.Context(), jobs.Lease{Queue: "mail", Count: 100, For: time.Hour})
	require.NoError(p.t, err)
	require.Len(p.t, leased, 30)
}

func (p page) recoversFromAnOutage() {
	p.submit(jobs.Job{ID: "first", Queue: "q"}, jobs.Job{ID: "second", Queue: "q"})
	testnode.Mark(p.t, p.c, p.cluster.addrs)
	p.resize(360)
	p.open(p.url + "#job=first")
	p.shows("detail", "first")
	p.shows("queues", "Pause")
	lost := p.cluster.Nodes[:2]
	kill := func() {
		for _, n := range lost {
			n.Process().Kill()
		}
		p.shows("stale", "stale")
	}

	kill()
	p.shows("stale", "failed")
	p.until(`[...el("detail").querySelectorAll("button")].every(reachable) && press(el("detail"), "Close")`)
	p.until(`reachable(control(el("queues"), "Pause")) && press(el("queues"), "Pause")`)
	p.until(`el("notice").className === "bad" && document.documentElement.scrollWidth <= 360`)
	p.until(`location.hash = "#job=second"`)
	p.until(`el("notice").className === "bad" && el("detail").hidden`)
	p.cluster.restart(lost...)
	p.shows("detail", "second")
	p.until(`el("notice").className === "" && !el("stale").innerText`)

	// Only heartbeats reach the client now, with long pauses between them.
	kill()
	p.open(p.url + "connection")
	p.until(`Number(document.body.innerText.match(/No answer for ([\d.]+)\ss/)[1]) > 16`)
	p.cluster.restart(lost...)
	p.until(`document.body.innerText.includes("Connected to")`)
}

func (p page) tellsQueuesApart() {
	shown := map[string]string{"mail": "mail", "mail ": `mail\u0020`, "m\xfe": `m\xfe`, "m\xff": `m\xff`, `m\xff`: `m\u005cxff`, "ma\u200bil": `ma\u200bil`}
	for queue := range shown {
		p.submit(jobs.Job{Queue: queue})
	}
	p.open(p.url + "#state=waiting")
	limit := 0
	for queue, name := range shown {
		limit++
		p.until(`[...el("jobs").rows].some(r => r.cells[1].innerText === %q)`, name)
		p.until(`press(row("queues", %q), "Limits") && type("limits-running", "%d") && press(el("limits"), "Save")`, name, limit)
		p.shows("notice", fmt.Sprintf("%s: %d at once", name, limit))
		require.Equal(p.t, limit, p.limits(queue).Running, name)
	}
}

func (p page) saysWhySubmitsAreRefused() {
	node := p.cluster.Nodes[0]
	node.Process().Kill()
	require.NoError(p.t, node.Start(p.t.Context(), p.cluster.Nodes, "--max-jobs", "2"))
	p.submit(jobs.Job{ID: "a", Queue: "q"}, jobs.Job{ID: "b", Queue: "q"})
	p.open(p.url)
	p.until(`/Submits are refused.*--max-jobs 2/.test(document.body.innerText)`)
	require.NoError(p.t, p.c.Cancel(p.t.Context(), "a"))
	p.until(`!document.body.innerText.includes("Submits are refused")`)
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

	p.open(p.url)
	for queue, want := range map[string]string{
		"plain":  `^28 × HTTP 401\s+2 × HTTP 503\s`,
		"users":  `^28 × \S+ user \d+: got 401 or with other numbers\s+2 × .* got 503`,
		"json":   `^28 × 401: No way\s+2 × 503: No way\s`,
		"prefix": `^28 × refused: \[ { "field": "f401" } \]\s+2 × `,
		"html":   `^28 × 401 Refused\s+2 × 503 Refused\s`,
		"xml":    `^28 × <Cause>Rule 401<`,
		"cut":    `^28 × Quota 401\s+2 × Quota 503\s`,
	} {
		p.until(`/%s/.test(row("failing", %q).cells[4].innerText)`, want, queue)
	}
}

func (p page) takesNamesAsShown() {
	p.open(p.url)
	var want []string
	for name, shown := range map[string]string{"a ": `a\u0020`, "b\xff": `b\xff`, `b\xff`: `b\u005cxff`, "c\u200b+%41": `c\u200b+%41`} {
		p.until(`type("new-id", %q) && type("new-queue", %[1]q) && press(el("new"), "Submit")`, shown)
		p.shows("notice", "Job "+shown+" is submitted")
		j, err := p.c.Get(p.t.Context(), name)
		require.NoError(p.t, err)
		require.Equal(p.t, name, j.Queue)

		p.until(`press(el("detail"), "Close") && type("id", %q) && press(el("lookup"), "Look up")`, shown)
		p.until(`!el("detail").hidden && press(el("detail"), "Cancel")`)
		p.shows("notice", "is canceled")
		want = append(want, name)
		require.Equal(p.t, want, p.ids(jobs.Canceled))
	}

	// An id from elsewhere may have a backslash of its own.
	p.submit(jobs.Job{ID: `d\x41`, Queue: "q"})
	p.until(`type("id", %q) && press(el("lookup"), "Look up")`, `d\x41`)
	p.shows("detail", `d\u005cx41`)
}

func (p page) revealsTheListAndGoesBack() {
	for i := range 35 {
		p.submit(jobs.Job{Queue: fmt.Sprint("other", i)})
	}
	for i := range 110 {
		p.submit(jobs.Job{ID: fmt.Sprint("j", i), Queue: "mail"})
	}
	const inView = `(r => r.top > 0 && r.bottom < innerHeight)(row("jobs", "j5").getBoundingClientRect())`

	p.open(p.url)
	p.click(p.pointAt(`control(row("queues", "mail"), "110")`))
	p.until(inView)
	p.open(p.text("location.href"))
	p.until(inView)

	p.open(p.url)
	p.until(`press(row("queues", "mail"), "110")`)
	p.until(`row("jobs", "j0") && press(document, "Next")`)
	p.until(`press(row("jobs", "j105"), "Details")`)
	p.shows("detail", "j105")
	p.until(`press(row("jobs", "j106"), "j106")`)
	p.shows("detail", "j106")
	p.text("history.back()")
	p.until(`el("detail").hidden && location.hash === "#state=ready&queue=mail" && el("page").innerText === "page 2"`)
	p.text("history.forward()")
	p.shows("detail", "j106")
	p.text("history.go(-2)")
	p.until(`el("detail").hidden && location.hash === "" && el("filter-state").value === "failing" && names("jobs") === "none"`)
}

func (p page) showsTheOutputOfASuccess() {
	for id, output := range map[string]string{"same": "busy", "silent": ""} {
		p.fail(1, jobs.Job{ID: id, Queue: id, Backoff: time.Millisecond}, func(int) string { return "busy" })
		leased, err := p.c.Lease(p.t.Context(), jobs.Lease{Queue: id, Count: 1, For: time.Hour, Wait: time.Minute})
		require.NoError(p.t, err)
		require.NoError(p.t, p.c.Done(p.t.Context(), &leased[0], []byte(output)))

		p.open(p.url + "#state=done&job=" + id)
		p.until(`row("jobs", %q).cells[5].innerText === %q`, id, output)
		p.until(`row("detail-facts", "output").cells[1].innerText.trim() === %q`, cmp.Or(output, "none"))
	}
}

func (p page) keepsRowsUnderThePointer() {
	failJob := func(id, queue string) {
		p.fail(1, jobs.Job{ID: id, Queue: queue, Tries: 1}, func(int) string { return "down" })
	}
	p.submit(jobs.Job{Queue: "m"}, jobs.Job{Queue: "n"})
	p.open(p.url)

	// Rows appear above it, in its own table and in an earlier one.
	pause := p.pointAt(`control(row("queues", "n"), "Pause")`)
	failJob("first", "a")
	failJob("second", "b")
	p.until(`row("queues", "b") && row("failing", "b")`)
	p.click(pause)
	p.shows("notice", "Queue n is paused")
	stats, err := p.c.Stats(p.t.Context())
	require.NoError(p.t, err)
	require.Equal(p.t, []string{"n"}, stats.Paused)
	p.move(point{1, 1})
	p.until(`names("queues") === "a,b,m,n"`)

	retry := p.pointAt(`control(row("jobs", "second"), "Retry")`)
	failJob("third", "c")
	p.until(`row("jobs", "third")`)
	p.click(retry)
	p.shows("notice", "Job second will run again")

	// The row has left the list, and no other takes its place.
	p.until(`!row("failing", "b")`)
	p.until(`(b => b.disabled && b.value === "second")(document.elementFromPoint(%v, %v))`, retry.x, retry.y)
	require.Equal(p.t, []string{"first", "third"}, p.ids(jobs.Failed))

	// Rows vanish above it, while the page cannot scroll up.
	p.text("scrollTo(0, 0)")
	resume := p.pointAt(`control(row("queues", "n"), "Resume")`)
	for _, id := range []string{"first", "third"} {
		require.NoError(p.t, p.c.Cancel(p.t.Context(), id))
	}
	p.shows("failing", "No job has failed")
	p.click(resume)
	p.shows("notice", "Queue n is resumed")
}

func (p page) keepsTheFocusOnItsButton() {
	p.submit(jobs.Job{Queue: "m"}, jobs.Job{Queue: "n"})
	p.open(p.url)
	p.until(`!control(row("queues", "n"), "Pause").focus()`)
	p.submit(jobs.Job{Queue: "a"})
	p.until(`row("queues", "a")`)
	require.Equal(p.t, "true", p.text(`document.activeElement === control(row("queues", "n"), "Pause")`))
}

func (p page) refreshesUnderAMovingPointer() {
	p.submit(jobs.Job{Queue: "q"})
	p.open(p.url)
	p.pointAt(`control(row("queues", "q"), "Pause")`)
	p.until(`setInterval(() => control(el("queues"), "Pause").dispatchEvent(new PointerEvent("pointermove", { bubbles: true })), 20)`)

	// Each count takes a refresh, so together they outlast the page's patience with the server.
	for count := 2; count <= 5; count++ {
		p.submit(jobs.Job{Queue: "q"})
		p.until(`row("queues", "q").cells[2].innerText === "%d"`, count)
		require.Empty(p.t, p.text(`el("stale").innerText`))
	}
}

func (p page) connectionShowsADeadAPI() {
	api, url := p.cluster.startAPI()
	p.open(url + "/connection")
	p.until(`document.querySelector("section.good").innerText.includes("Connected to")`)
	api.Kill()
	p.until(`!document.querySelector(".good") && document.querySelector("section").innerText.includes("Unknown")`)
	require.NotContains(p.t, p.text(`document.querySelector("section").innerText`), "Connected")
}
