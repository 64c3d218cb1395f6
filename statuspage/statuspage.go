// Package statuspage serves a live web page of client statistics: connection state, throughput,
// queue length, latency and recent errors. Applications mount [Handler] on their HTTP server, and
// can show their own statistics beside those of the clients.
package statuspage

import (
	_ "embed"
	"encoding/json"
	"net/http"
)

//go:embed page.html
var page []byte

// Handler serves the page at whatever path it is mounted, without other files. It calls stats once a
// second for each browser that looks, perhaps several at a time, and not at all while none does:
//
//	stats := func() map[string]any { return map[string]any{"cache": c.Stats()} }
//	http.Handle("/debug/status", statuspage.Handler(stats))
//
// A snapshot with a field Engine of type fdengine.Stats is shown as a client; of any other one, and
// of other fields, the numbers are listed by name. Addresses and error messages are among what is
// shown: mount it where only operators get.
func Handler(stats func() map[string]any) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, kind := page, "text/html; charset=utf-8"
		if r.URL.Query().Has("stats") {
			var err error
			if body, err = json.Marshal(stats()); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			kind = "application/json"
		}
		h := w.Header()
		h.Set("Content-Type", kind)
		h.Set("Cache-Control", "no-store")
		h.Set("Content-Security-Policy", "default-src 'none'; connect-src 'self'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; frame-ancestors 'none'")
		_, _ = w.Write(body) // else the browser has left
	})
}
