package api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/procgroup"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// scriptPrelude is the common start of the test pages. It loads the real page in an iframe and defines
// helpers for the script that follows.
const scriptPrelude = `<!doctype html><iframe src="/" width="900" height="900"></iframe><script>
const frame = document.querySelector("iframe")
const see = what => new Promise(found => {
  const look = () => { const at = what(frame.contentDocument); at ? found(at) : setTimeout(look, 20) }
  look()
})
const button = name => doc => [...doc.querySelectorAll("tr")].filter(r => r.cells[0].textContent === name[0])
  .flatMap(r => [...r.querySelectorAll("button")]).find(b => b.textContent === name[1] && !b.disabled)
const gone = id => doc => ![...doc.getElementById("jobs").rows].some(r => r.cells[0].textContent === id)
`

const failedJobsScript = `frame.onload = async () => {
  frame.contentWindow.confirm = () => true
  await see(button(["a", "Retry"]))
  const first = frame.contentDocument.body.innerText
  ;(await see(button(["a", "Retry"]))).click()
  await see(gone("a"))
  for (const id of ["b/c", "..", "\\xff\\u202e"]) {
    ;(await see(button([id, "Delete"]))).click()
    await see(gone(id))
  }
  await fetch("/seen", { method: "POST", body: first })
}
</script>`

func TestPageListsRetriesAndDeletesFailedJobs(t *testing.T) {
	t.Parallel()
	c := start(t)
	for _, id := range []string{"a", "b/c", "..", "\xff\u202e"} {
		_, err := c.Submit(t.Context(), wire.Job{ID: id, Queue: "mail", Tries: 1})
		require.NoError(t, err)
	}
	leased, err := c.Lease(t.Context(), wire.Lease{Queue: "mail", Count: 4, For: time.Minute})
	require.NoError(t, err)
	for i := range leased {
		require.NoError(t, c.Fail(t.Context(), &leased[i], []byte("<b>no</b> such address")))
	}

	text := browse(t, c, failedJobsScript)
	for _, want := range []string{"mail", "<b>no</b> such address", "the leader is " + addrOf(t, c), "b/c"} {
		require.Contains(t, text, want)
	}
	for id, want := range map[string]wire.State{"a": wire.Waiting, "b/c": wire.Canceled, "..": wire.Canceled, "\xff\u202e": wire.Canceled} {
		j, err := c.Get(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, want, j.State)
	}
}

const queueControlScript = `frame.onload = async () => {
  const doc = frame.contentDocument, $ = id => doc.getElementById(id)
  const click = async (...name) => (await see(button(name))).click()
  const choose = (id, value) => { $(id).value = value; $(id).dispatchEvent(new Event("change")) }
  const shows = (id, text) => see(() => $(id).textContent.includes(text))
  const long = "W".repeat(128), queue = "<i>&q=.."
  frame.contentWindow.confirm = () => true
  await see(button([long, "Retry"]))
  $("id").value = long
  $("lookup").requestSubmit()
  await shows("detail", "9007199254740993")
  let report = doc.body.innerText + " markup=" + doc.querySelectorAll("i").length
  for (frame.width of [400, 900]) {
    await see(() => frame.contentWindow.innerWidth == frame.width)
    report += " overflow=" + (doc.documentElement.scrollWidth > doc.documentElement.clientWidth)
  }
  await click(queue, "Pause")
  await click(queue, "Resume")
  await click(queue, "Pause")
  await see(button([queue, "Resume"]))
  $("retry-all").click()
  await shows("notice", "Retried 1 ")
  choose("filter-state", "waiting")
  choose("filter-queue", "bulk")
  await see(button(["n0", "Cancel"]))
  $("next").click()
  await click("n100", "Cancel")
  await see(gone("n100"))
  $("previous").click()
  await see(button(["n0", "Cancel"]))
  $("cancel-all").click()
  await shows("notice", "Canceled 119 ")
  $("keep-done").value = 36
  $("retention").requestSubmit()
  await shows("notice", "Retention saved")
  for (const [name, value] of Object.entries({ queue: "typed", payload: "grüß 9007199254740993", tries: 1, timeout: 1.5 })) $("new-" + name).value = value
  const send = frame.contentWindow.fetch
  frame.contentWindow.fetch = async (url, request) => {
    const response = await send(url, request)
    if (request.method !== "POST") return response
    frame.contentWindow.fetch = send
    throw new Error("the response was lost")
  }
  $("new").requestSubmit()
  await shows("notice", "the response was lost")
  $("new").requestSubmit()
  await shows("detail", "1.5 s")
  await fetch("/seen", { method: "POST", body: report })
}
</script>`

func TestThePagePaginatesFiltersAndControlsQueues(t *testing.T) {
	f := newFixture(t)
	for i := range 120 {
		f.submit(jobs.Job{ID: fmt.Sprint("n", i), Queue: "bulk"})
	}
	long, queue := strings.Repeat("W", wire.MaxID), "<i>&q=.."
	f.submit(jobs.Job{ID: long, Queue: queue, Tries: 1, Payload: []byte(`{"<i>":9007199254740993}`)}, jobs.Job{Queue: long})
	released, err := jobs.New(jobs.Options{Addrs: []string{addrOf(t, f.c)}, Member: &jobs.Member{Name: long, Info: "./send --password hunter2"}})
	require.NoError(t, err)
	defer released.Close()
	leased, err := released.Lease(t.Context(), jobs.Lease{Queue: queue, Count: 1, For: time.Hour})
	require.NoError(t, err)
	require.NoError(t, released.Fail(t.Context(), &leased[0], []byte("<i>"+long)))
	require.NotContains(t, fmt.Sprint(f.want(200, "GET", "/stats", "")), "hunter2")

	text := browse(t, f.c, queueControlScript)
	require.Contains(t, text, "markup=0 overflow=false overflow=false")
	require.Contains(t, text, "./send")
	f.await(long, jobs.Waiting)
	f.await("n119", jobs.Canceled)
	s, err := f.c.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{queue}, s.Paused)
	require.Equal(t, jobs.Retention{Done: 36 * time.Hour, Failed: wire.KeepFailed}, s.Retention)
	typed, err := f.c.List(t.Context(), jobs.Query{Queue: "typed", Full: true})
	require.NoError(t, err)
	require.Len(t, typed.Jobs, 1)
	require.Equal(t, "grüß 9007199254740993", string(typed.Jobs[0].Payload))
	require.Equal(t, 1, typed.Jobs[0].Tries)
	require.Equal(t, 1500*time.Millisecond, typed.Jobs[0].Timeout)
}

func addrOf(t *testing.T, c *jobs.Client) string {
	s, err := c.Stats(t.Context())
	require.NoError(t, err)
	return s.Node
}

// browse runs script in Chromium and returns the text that the script posts to /seen.
func browse(t *testing.T, c *jobs.Client, script string) string {
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("chromium is not installed")
	}
	seen := make(chan string, 1)
	mux := http.NewServeMux()
	mux.Handle("/", New(c))
	mux.HandleFunc("GET /reader", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, scriptPrelude, script) })
	mux.HandleFunc("POST /seen", func(_ http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		seen <- string(b)
	})
	s := httptest.NewServer(mux)
	defer s.Close()
	answer, err := http.Get(s.URL + "/connection?stats")
	require.NoError(t, err)
	defer answer.Body.Close()
	var stats map[string]struct{ Engine fdengine.Stats }
	require.NoError(t, json.NewDecoder(answer.Body).Decode(&stats))
	require.Equal(t, addrOf(t, c), stats["jobd"].Engine.Addr)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	args := []string{chromium, "--headless", "--disable-background-networking", "--disable-gpu", "--disable-dev-shm-usage", "--user-data-dir=" + t.TempDir(), "--remote-debugging-port=0"}
	if os.Geteuid() == 0 { // as root, Chromium starts only without its sandbox
		args = append(args, "--no-sandbox")
	}
	exited := make(chan error, 1)
	go func() {
		_, err := procgroup.Command{Args: append(args, s.URL+"/reader"), Grace: 5 * time.Second}.Run(ctx)
		exited <- err
	}()
	defer func() {
		cancel()
		require.ErrorIs(t, <-exited, ctx.Err())
	}()
	select {
	case text := <-seen:
		return text
	case <-ctx.Done():
		t.Fatal("the page does not show what it should, or its buttons do not work")
		return ""
	}
}

const incidentScript = `frame.onload = async () => {
  const doc = frame.contentDocument, $ = id => doc.getElementById(id)
  const shows = (id, text) => see(() => $(id).textContent.includes(text))
  const control = name => [...$("detail").querySelectorAll("button")].find(b => b.textContent === name)
  const questions = []
  frame.contentWindow.confirm = text => !questions.push(text)
  await shows("failing", "8 × <i>smtp down")
  await shows("jobs", "backoff7")
  let report = $("failing").innerText + " lines=" + doc.querySelectorAll("polyline").length

  $("queues").querySelector("a.failed").click()
  await see(() => $("jobs").rows.length === 1)
  ;(await see(button(["night", "Details"]))).click()
  await shows("detail", "first error")
  control("Delete").click()
  await see(() => questions.length)
  const { x, y } = control("Retry").getBoundingClientRect()
  const press = detail => doc.elementFromPoint(x + 9, y + 9).dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true, detail }))
  press(1)
  await shows("detail", "ready")
  press(2)
  report += " under=" + doc.elementFromPoint(x + 9, y + 9).textContent + " questions=" + questions.length

  await fetch("/jobs/night/reschedule", { method: "POST", body: '{"delay_ms":3600000}' })
  await shows("detail", "delayed in") // without a click
  $("queues").querySelector("a.retrying").click()
  ;(await see(button(["backoff3", "Run now"]))).click()
  await shows("notice", "ready to run")
  $("limits-queue").value = "mail"
  $("limits-running").value = 2
  $("limits").requestSubmit()
  await shows("queues", "2 at once")
  await fetch("/seen", { method: "POST", body: report + " markup=" + doc.querySelectorAll("i").length })
}
</script>`

func TestPageSummarizesFailuresAndIgnoresDoubleClick(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "night", Queue: "mail", Tries: 2, Payload: []byte("invoice 17")})
	for _, output := range []string{"first error", "second error"} {
		f.finish(204, f.lease(`{"queue":"mail","wait_ms":60000}`)[0], "fail", `,"retry_after_ms":0,"output":"`+output+`"`)
	}
	for i := range 8 {
		f.submit(jobs.Job{ID: fmt.Sprint("backoff", i), Queue: "mail", Backoff: time.Hour})
		f.finish(204, f.lease(`{"queue":"mail"}`)[0], "fail", `,"output":"trace\n<i>smtp down\n"`)
	}
	report := browse(t, f.c, incidentScript)
	require.Regexp(t, `(?s)mail\s+8\s+1\s.*ago.*smtp down.*second error.* lines=6 under=Retry questions=1 markup=0`, report)
	require.Equal(t, "invoice 17", string(f.await("night", jobs.Waiting).Payload))
	require.Equal(t, "backoff3", f.lease(`{"queue":"mail"}`)[0]["id"])
}
