//go:build unix

package main

import (
	"github.com/stretchr/testify/assert"

	"github.com/fdengine/fullduplex/jobs"
)

// holdRequest holds back the page's next lookup or submit until release is called.
// Once the action that has made the request is over, ended is true.
const holdRequest = `((send, run) => {
  const held = Promise.withResolvers()
  let first
  window.fetch = async (url, options) => {
    if (!window.release && (url.pathname.endsWith("/job") || options.method === "POST")) {
      window.release = held.resolve
      await held.promise
    }
    return send(url, options)
  }
  return window.act = action => {
    const done = run(action)
    first ??= done.then(() => { window.ended = true })
    return done
  }
})(fetch, act)`

// overtake begins the action that an expression describes, and lets it be answered only after meanwhile.
func (p page) overtake(action string, meanwhile func()) {
	p.Open(p.url + "#state=waiting")
	p.Until(holdRequest)
	p.Until("%s", action)
	p.Until(`window.release`)
	meanwhile()
	p.Until(`(release(), window.ended)`)
}

func (p page) keepsWhatFollowedALateAnswer() {
	for _, id := range []string{"a", "b/c", "other"} {
		p.submit(jobs.Job{ID: id, Queue: "q"})
	}
	follow := func(link string) string { return `location.hash += "&job=` + link + `"` }
	lookUp := func(id string) string { return `type("id", "` + id + `") && press(el("lookup"), "Look up")` }
	submit := func(id string) string { return `type("new-id", "` + id + `") && press(el("new"), "Submit")` }
	notice := func() string { return p.Text(`el("notice").innerText`) }
	openJob := func() string { return p.Text(`row("detail-facts", "id").cells[1].innerText`) }
	openOther := func() {
		p.Until(`press(row("jobs", "other"), "Details")`)
		p.Shows("detail", "other")
	}

	// A link with a % can mean two ids, so its lookup takes two requests.
	for _, action := range []string{follow("a"), follow("b%2Fc")} {
		p.overtake(action, func() { p.Until(`press(el("detail"), "Close")`) })
		assert.Equal(p.T, "true,#state=waiting", p.Text(`[el("detail").hidden, location.hash]`), action)

		// This is an error, which does not leave by itself as a message does.
		p.overtake(action, func() {
			p.Until("%s", submit("other"))
			p.Shows("notice", "exists and is unchanged")
		})
		assert.Contains(p.T, notice(), "exists and is unchanged", action)
	}

	for _, action := range []string{follow("a"), follow("b%2Fc"), follow("missing"), follow("missing%2F"), lookUp("a ")} {
		p.overtake(action, openOther)
		assert.Equal(p.T, "other", openJob(), action)
		assert.Empty(p.T, notice(), action)
	}

	p.overtake(submit("new"), openOther)
	assert.Equal(p.T, "other", openJob())
	assert.Contains(p.T, p.ids(jobs.Waiting), "new")

	p.Until("%s", submit("other"))
	p.Shows("notice", "exists and is unchanged")
	p.Until(`press(row("jobs", "a"), "Details") && !el("notice").innerText`)
}
