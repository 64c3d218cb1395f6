package api

import (
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestDatesOutsideRFC3339AreClamped(t *testing.T) {
	east := time.FixedZone("", 2*60*60)
	for at, want := range map[time.Time]string{
		time.UnixMilli(math.MaxInt64):            "9999-12-31T23:59:59.999Z",
		time.UnixMilli(math.MinInt64):            "1970-01-01T00:00:00Z",
		time.Date(10000, 1, 1, 1, 0, 0, 0, east): "9999-12-31T23:00:00Z",
		time.Date(2030, 1, 1, 1, 0, 0, 0, east):  "2030-01-01T01:00:00+02:00",
	} {
		b, err := json.Marshal(fromRecord(&wire.Record{Job: wire.Job{Due: at}}))
		require.NoError(t, err)
		require.Contains(t, string(b), want)
		b, err = json.Marshal(fromStats(&wire.Stats{Queues: []wire.Queue{{Oldest: at}}}))
		require.NoError(t, err)
		require.Contains(t, string(b), want)
	}
}

// Converted to nanoseconds, these values overflow into the valid range.
func TestAnOverflowingBackoffIsRejected(t *testing.T) {
	t.Parallel()
	h := New(start(t))
	for _, ms := range []string{"18446744073711", "-9223372036854775808"} {
		status, answer := do(t, h, "POST", "/jobs", `{"backoff_ms":`+ms+`}`)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, answer["error"], ms)
	}
}

// Jobs with unusual ids must be reachable through url_id, because browsers drop ".." from a path
// and JSON cannot carry invalid UTF-8.
func TestEveryListedJobCanBeReadRetriedAndCanceled(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := New(c)
	get := func(path string) []byte {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", path, nil))
		require.Equal(t, http.StatusOK, w.Code, path)
		body := strings.TrimSuffix(w.Body.String(), "\n")
		require.Equal(t, text.Terminal(body), body, "safe to print")
		return w.Body.Bytes()
	}
	for _, id := range []string{"..", ".", "/", "a/b", "a+b &;#%", "\xff", "\xfe", "\x00\x1b\n", "\u009b\u202e\x7f"} {
		_, err := c.Submit(t.Context(), wire.Job{ID: id, Queue: id, Payload: []byte(`"` + id + `"`), Tries: 1})
		require.NoError(t, err)
		leased, err := c.Lease(t.Context(), wire.Lease{Queue: id, Worker: id, Count: 1, For: time.Hour})
		require.NoError(t, err)
		require.NoError(t, c.Fail(t.Context(), &leased[0], []byte(id)))

		var listed struct {
			Jobs []struct {
				URLID string `json:"url_id"`
			}
		}
		require.NoError(t, json.Unmarshal(get("/jobs?state=failed"), &listed))
		require.Len(t, listed.Jobs, 1)
		query := "?id=" + listed.Jobs[0].URLID
		require.True(t, json.Valid(get("/job"+query)))
		require.True(t, json.Valid(get("/stats")))
		status, _ := do(t, h, "POST", "/job/retry"+query, "")
		require.Equal(t, http.StatusNoContent, status)
		status, _ = do(t, h, "DELETE", "/job"+query, "")
		require.Equal(t, http.StatusNoContent, status)
		j, err := c.Get(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, wire.Canceled, j.State)
	}
}
