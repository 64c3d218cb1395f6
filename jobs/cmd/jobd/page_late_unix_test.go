//go:build unix

package main

import (
	"github.com/stretchr/testify/assert"

	"github.com/fdengine/fullduplex/jobs"
)

// holdRequests lets a test hold back requests. After hold(), the next lookup or change waits for its
// entry in release, and the action that has made it is then recorded in ended when it is over.
// The messages stay until expire is called.
const holdRequests = `((send, run, wait, load) => {
  let holding = false, refreshing = false
  const timers = []
  Object.assign(window, { release: [], ended: [], hold: () => holding = true, expire: () => timers.forEach(f => f()) })
  window.setTimeout = (f, ms) => ms < 10000 || f === watch ? wait(f, ms) : timers.push(f)
  window.fetch = async (url, options) => {
    if (holding && (url.pathname.endsWith("/job") && !refreshing || options.method === "POST")) {
      holding = false
      await new Promise(resolve => release.push(resolve))
    }
    return send(url, options)
  }
  window.loadDetail = () => {
    refreshing = true
    const loaded = load()
    refreshing = false
    return loaded
  }
  return window.act = action => {
    const i = holding ? release.length : -1
    return run(action).then(() => { ended[i] = true })
  }
})(fetch, act, setTimeout, loadDetail)`

// begin opens the page, and begins the actions that the expressions describe. None gets its answer yet.
func (p page) begin(actions ...string) {
	p.Open(p.url + "#state=waiting")
	p.Until(holdRequests)
	p.Until(`el("jobs").querySelector("a")`)
	for i, action := range actions {
		p.Until("hold() && (%s)", action)
		p.Until(`release[%d]`, i)
	}
}

// answer lets one of the actions of begin run to its end.
func (p page) answer(i int) { p.Until(`(release[%d](), ended[%[1]d])`, i) }

func (p page) keepsWhatFollowedALateAnswer() {
	for _, id := range []string{"a", "b/c", "other"} {
		p.submit(jobs.Job{ID: id, Queue: "q"})
	}
	follow := func(link string) string { return `location.hash += "&job=` + link + `"` }
	lookUp := func(id string) string { return `type("id", "` + id + `") && press(el("lookup"), "Look up")` }
	submit := func(id string) string { return `type("new-id", "` + id + `") && press(el("new"), "Submit")` }
	const details = `press(row("jobs", "other"), "Details")`
	notice := func() string { return p.Text(`el("notice").innerText`) }
	openJob := func() string { return p.Text(`row("detail-facts", "id").cells[1].innerText`) }

	// A link with a % can mean two ids, so its lookup takes two requests.
	for _, action := range []string{follow("a"), follow("b%2Fc")} {
		p.begin(action)
		p.Until(`press(el("detail"), "Close")`)
		p.answer(0)
		assert.Equal(p.T, "true,#state=waiting", p.Text(`[el("detail").hidden, location.hash]`), action)
	}

	// The later action decides which job is open, whichever is answered first.
	for _, c := range []struct {
		earlier, later string
		first          int
		job, notice    string
	}{
		{follow("a"), details, 1, "other", `^$`},
		{follow("b%2Fc"), details, 1, "other", `^$`},
		{follow("missing"), details, 1, "other", `^$`},
		{lookUp("a "), details, 1, "other", `^$`},
		{lookUp("b%2Fc"), lookUp("a"), 0, "a", `^$`},
		{follow("b%2Fc"), submit("s1"), 0, "s1", `^Job s1 is submitted[^\n]*$`},
		{lookUp("missing"), submit("s2"), 1, "s2", `^Job s2 is submitted[^\n]*$`},
		{submit("s3"), details, 1, "other", `^Job s3 is submitted[^\n]*$`},
		{submit("s4"), submit("s5"), 0, "s5", `^Job s4 is submitted.*\nJob s5 is submitted`},
		{submit("s6"), submit("s5"), 1, "s5", `^Job s5 already exists.*\nJob s6 is submitted`},
	} {
		p.begin(c.earlier, c.later)
		p.answer(c.first)
		p.answer(1 - c.first)
		assert.Equal(p.T, c.job, openJob(), c)
		assert.Regexp(p.T, c.notice, notice(), c)
	}
	assert.Equal(p.T, "bad", p.Text(`el("notice").className`))
	p.Text("expire()")
	assert.Regexp(p.T, `^Job s5 already exists[^\n]*$`, notice())
	p.Until(details + ` && !el("notice").innerText`)

	// A submit that is refused opens no job, so the lookup still counts.
	p.begin(lookUp("missing"), `type("new-payload", "changed") && `+submit("a"))
	p.answer(1)
	p.answer(0)
	assert.Regexp(p.T, `^Job a already exists.*\nNo such job`, notice())
	assert.Equal(p.T, "true,#state=waiting", p.Text(`[el("detail").hidden, location.hash]`))

	// The end of an outage takes back only its own errors.
	p.Text(`(noteRefresh(new Error("offline")), noteRefresh())`)
	assert.Contains(p.T, notice(), "No such job")

	p.begin(follow("s1"))
	p.Until(`press(el("detail"), "Cancel")`)
	p.Shows("notice", "is canceled")
	p.answer(0)
	assert.Equal(p.T, "Job s1 is canceled.", notice())
	assert.Equal(p.T, []string{"s1"}, p.ids(jobs.Canceled))

	// The progress of a bulk action outlasts another action, and leaves its message alone.
	p.begin(`press(document, "Cancel all")`)
	p.Until("%s", submit("s7"))
	p.Shows("notice", "Job s7 is submitted")
	p.Until(`/^7 of 8 jobs…\nJob s7 is submitted/.test(el("notice").innerText)`)
	p.Until(`press(document, "Cancel all")`)
	p.Shows("notice", "still running")
	p.answer(0)
	assert.Regexp(p.T, `^Canceled 8 jobs.$`, notice())
	assert.Equal(p.T, []string{"s7"}, p.ids(jobs.Waiting))

	// Back closes the panel for good, although a submit is on its way.
	p.begin(follow("s7"), submit("s8"))
	p.Text("history.back()")
	p.Until(`!opened`)
	p.answer(1)
	assert.Equal(p.T, "true,#state=waiting", p.Text(`[el("detail").hidden, location.hash]`))
}
