//go:build unix

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/browser"
	"github.com/fdengine/fullduplex/jobs"
)

func (p page) countsRetriesThatAreDue() {
	down := func(int) string { return "down" }
	p.fail(6, jobs.Job{Queue: "due", Backoff: time.Millisecond}, down)
	p.Open(p.url)
	p.Until(`el("jobs").rows.length === 6 && !el("jobs").innerText.includes(" in ") && press(document, "Run all now")`)
	p.Shows("notice", "6 retrying jobs are already due")
	require.Empty(p.T, p.Text("questions"))

	p.fail(4, jobs.Job{Queue: "later", Backoff: time.Hour}, down)
	p.Until(`press(document, "Run all now")`)
	p.Shows("notice", "Made ready 4 jobs")
	require.Regexp(p.T, `4 retrying jobs .*\? 6 more are already due`, p.Text("questions"))
}

func (p page) groupsSimilarErrors() {
	word := func(i int) string { return fmt.Sprintf("%c%c", 'a'+i%26, 'k'+i/26) + strings.Repeat("z", i%5) }
	errors := map[string]func(i int) string{
		"mail": func(i int) string { return "550 no mailbox <" + word(i/2) + "@example.com>" },
		"host": func(i int) string {
			return fmt.Sprintf("dial tcp [2001:db8:%s:%x]:443: refused", strings.Repeat("a:", i%3), i+9)
		},
		"url": func(i int) string {
			return `Post "https://` + word(i) + `.example/in` + strings.Repeat("?a=b", i%2) + `": EOF`
		},
		"file": func(i int) string {
			return "open /srv/" + strings.Repeat(word(i)+" ", i%3) + word(i) + ".csv: no such file"
		},
		"request": func(i int) string { return "throttled (request " + word(i) + strings.Repeat("7Q", i%2) + ")" },
		"long": func(i int) string {
			return "no mailbox " + word(i) + "@example.com " + strings.Repeat("as we say ", 20)
		},
	}
	for queue, text := range errors {
		p.fail(28, jobs.Job{Queue: queue, Tries: 1}, text)
		p.fail(2, jobs.Job{Queue: queue, Tries: 1}, func(int) string { return "disk is full" })
	}
	p.fail(3, jobs.Job{Queue: "apart", Tries: 1}, func(i int) string { return "the connection was " + []string{"refused", "reset", "closed"}[i] })

	p.Open(p.url)
	for queue := range errors {
		p.Until(`/^28 × .* or similar\s+2 × disk is full\s/.test(row("failing", %q).cells[4].innerText)`, queue)
	}
	p.Until(`row("failing", "apart").innerText.match(/1 × /g).length === 3`)
}

func (p page) storesTheTypedID() {
	p.Open(p.url)
	p.Until(`type("new-id", %q) && type("new-queue", %q) && press(el("new"), "Submit")`, `bin\x64\setup.exe`, `win\x64`)
	p.Shows("notice", "is submitted")
	j, err := p.c.Get(p.T.Context(), `bin\x64\setup.exe`)
	require.NoError(p.T, err)
	require.NotNil(p.T, j)
	require.Equal(p.T, `win\x64`, j.Queue)
	require.Empty(p.T, p.Text("questions"))

	// This one could be the page's own form of another id.
	p.Until(`!(window.answer = false) && type("new-id", %q) && press(el("new"), "Submit")`, `C:\xfer`)
	p.Shows("notice", `C:\u005cxfer`)
	require.Contains(p.T, p.Text("questions"), `\xfe`)
	p.Until(`type("new-id", %q) && press(el("new"), "Submit")`, `C:\u005cxfer`)
	p.Shows("notice", "is submitted")
	require.Equal(p.T, []string{`bin\x64\setup.exe`, `C:\xfer`}, p.ids(jobs.Waiting))
}

func (p page) saysWhatBecameOfARow() {
	later := time.Now().Add(time.Hour)
	p.submit(jobs.Job{ID: "a", Queue: "q", Due: later}, jobs.Job{ID: "b", Queue: "q", Due: later})
	p.Open(p.url + "#state=delayed")
	cancel := p.PointAt(`control(row("jobs", "b"), "Cancel")`)
	require.NoError(p.T, p.c.Cancel(p.T.Context(), "a"))
	p.Click(cancel)
	p.Until(`[...el("jobs").rows].map(r => r.cells[2].innerText).join() === "no longer listed,canceled"`)
	p.Move(browser.Point{X: 1, Y: 1})
}

func (p page) movesTheFocus() {
	p.submit(jobs.Job{ID: "a", Queue: "q"})
	p.Open(p.url)
	p.Enter(`control(row("queues", "q"), "Pause")`)
	p.Until(`document.activeElement === control(row("queues", "q"), "Resume")`)
	p.Enter(`control(row("queues", "q"), "1")`)
	p.Until(`document.activeElement === el("jobs-heading")`)
	p.Enter(`control(row("jobs", "a"), "Details")`)
	p.Until(`el("detail").contains(document.activeElement)`)
	p.Enter(`el("close")`)
	p.Until(`document.activeElement === control(row("jobs", "a"), "Details")`)
}

func (p page) namesTheLikelyTypo() {
	p.submit(jobs.Job{ID: "a", Queue: "mail"})
	p.Open(p.url)
	p.Shows("queues", "mail")
	for _, typo := range []string{"mial", "Mail", "mail "} {
		p.Until(`!(window.answer = false) && type("limits-queue", %q) && type("limits-running", "3") && press(el("limits"), "Save")`, typo)
		p.Until(`/^Nothing was saved.*Did you mean mail\?/.test(el("notice").innerText) && questions.pop()`)
		require.Zero(p.T, p.limits(typo))
	}

	p.Until(`type("id", "a ") && press(el("lookup"), "Look up")`)
	p.Shows("notice", "white space")
	p.Until(`row("detail-facts", "id").cells[1].innerText === "a"`)
	p.Until(`type("id", "b ") && press(el("lookup"), "Look up")`)
	p.Until(`/No such job.*white space/.test(el("notice").innerText)`)
}

func (p page) keepsEverythingInView() {
	p.fail(1, jobs.Job{ID: "a-job-with-an-ordinary-id", Queue: "mail", Tries: 1}, func(int) string { return "smtp: 421 service not available" })
	for _, width := range []int{1280, 1024} {
		p.Resize(width)
		p.Open(p.url)
		p.Until(`press(el("jobs"), "Details")`)
		p.Shows("detail", "smtp")
		p.Until(`[...document.querySelectorAll("button")].filter(b => b.checkVisibility()).every(b => inView(b) && reachable(b))`)
	}

	p.Resize(360)
	p.Open(p.url)
	p.Until(`[el("failing").querySelector("a[href*=job]"), ...el("jobs").querySelectorAll("pre, button")].every(inView)`)
}

func (p page) worksBehindAProxy() {
	p.submit(jobs.Job{ID: "a", Queue: "q"})
	api, err := url.Parse(p.url)
	require.NoError(p.T, err)
	proxy := httptest.NewServer(http.StripPrefix("/ops/jobd", httputil.NewSingleHostReverseProxy(api)))
	defer proxy.Close()

	p.Open(proxy.URL + "/ops/jobd/#job=a")
	p.Until(`press(el("detail"), "Cancel")`)
	p.Shows("notice", "is canceled")
	require.Equal(p.T, []string{"a"}, p.ids(jobs.Canceled))
}
