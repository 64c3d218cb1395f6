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
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/procgroup"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// reader is a page that uses the page in a frame as somebody would, and sends what it shows.
const reader = `<!doctype html><iframe src="/" width="900" height="900"></iframe><script>
const frame = document.querySelector("iframe")
const see = what => new Promise(found => {
  const look = () => { const at = what(frame.contentDocument); at ? found(at) : setTimeout(look, 20) }
  look()
})
const button = name => doc => [...doc.querySelectorAll("tr")].filter(r => r.cells[0].textContent === name[0])
  .flatMap(r => [...r.querySelectorAll("button")]).find(b => b.textContent === name[1])
frame.onload = async () => {
  await see(button(["a", "Retry"]))
  const first = frame.contentDocument.body.innerText
  ;(await see(button(["a", "Retry"]))).click()
  await see(doc => !button(["a", "Retry"])(doc))
  for (const id of ["b/c", "..", "\ufffd\\u202e"]) {
    ;(await see(button([id, "Delete"]))).click()
    await see(doc => !button([id, "Delete"])(doc))
  }
  await fetch("/seen", { method: "POST", body: first })
}
</script>`

func TestThePageShowsFailedJobsAndRetriesAndDeletesThem(t *testing.T) {
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("chromium is not installed")
	}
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

	seen := make(chan string, 1)
	mux := http.NewServeMux()
	mux.Handle("/", New(c))
	mux.HandleFunc("GET /reader", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, reader) })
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
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args := []string{chromium, "--headless", "--disable-gpu", "--disable-dev-shm-usage", "--user-data-dir=" + t.TempDir(), "--remote-debugging-port=0"}
	if os.Geteuid() == 0 { // else it does not start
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
		for _, want := range []string{"mail", "<b>no</b> such address", "the primary is " + addrOf(t, c), "b/c"} {
			require.Contains(t, text, want)
		}
	case <-ctx.Done():
		t.Fatal("the page does not show what it should, or its buttons do not work")
	}
	for id, want := range map[string]wire.State{"a": wire.Waiting, "b/c": wire.Canceled, "..": wire.Canceled, "\xff\u202e": wire.Canceled} {
		j, err := c.Get(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, want, j.State)
	}
}

func addrOf(t *testing.T, c *jobs.Client) string {
	s, err := c.Stats(t.Context())
	require.NoError(t, err)
	return s.Node
}
