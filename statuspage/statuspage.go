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

// Handler serves the self-contained status page at any path where it is mounted. It calls stats
// once a second for each browser that has the page open, possibly concurrently, and never
// otherwise:
//
//	stats := func() map[string]any { return map[string]any{"cache": c.Stats()} }
//	http.Handle("/debug/status", statuspage.Handler(stats))
//
// A value with a field Engine of type fdengine.Stats is shown as a client. For other values and
// fields, the page lists the numbers by name. The page shows addresses and error messages, so mount
// it where only operators have access.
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
		_, _ = w.Write(body) // an error only means that the browser disconnected
	})
}
