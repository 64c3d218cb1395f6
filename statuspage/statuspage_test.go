package statuspage_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/statuspage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func get(h http.Handler, url string) *http.Response {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
	return w.Result()
}

func TestPageIsSelfContainedAndWorksAtAnyPath(t *testing.T) {
	asked := 0
	h := statuspage.Handler(func() map[string]any {
		asked++
		return map[string]any{"cache": map[string]any{"Engine": fdengine.Stats{State: "running", Answered: 7}}, "jobs": map[string]int{"Ready": 3}}
	})
	page, err := io.ReadAll(get(h, "/debug/status").Body)
	require.NoError(t, err)
	require.Zero(t, asked, "the page itself has no numbers")
	require.Equal(t, []string{"fetch(location.origin + location.pathname + '?stats'"}, regexp.MustCompile(`fetch\([^,]*`).FindAllString(string(page), -1))
	require.NotRegexp(t, `(src|href)=|@import|url\(`, string(page))

	var all map[string]struct {
		Engine fdengine.Stats
		Ready  int
	}
	require.NoError(t, json.NewDecoder(get(h, "/debug/status?stats").Body).Decode(&all))
	require.Equal(t, 1, asked)
	require.Equal(t, uint64(7), all["cache"].Engine.Answered)
	require.Equal(t, 3, all["jobs"].Ready)
}

// The script of the page reads fields of fdengine.Stats by their names.
func TestPageScriptMatchesEngineStatsFields(t *testing.T) {
	page, err := io.ReadAll(get(statuspage.Handler(nil), "/").Body)
	require.NoError(t, err)
	b, err := json.Marshal(fdengine.Stats{})
	require.NoError(t, err)
	var fields map[string]any
	require.NoError(t, json.Unmarshal(b, &fields))
	for _, m := range regexp.MustCompile(`\be\.([A-Z]\w+)|risen\('(\w+)'`).FindAllStringSubmatch(string(page), -1) {
		require.Contains(t, fields, m[1]+m[2])
	}
}

func TestUnencodableStatsReturnServerError(t *testing.T) {
	h := statuspage.Handler(func() map[string]any { return map[string]any{"x": func() {}} })
	require.Equal(t, http.StatusInternalServerError, get(h, "/?stats").StatusCode)
}
