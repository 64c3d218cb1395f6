package api

import (
	"embed"
	"net/http"
)

//go:embed page
var pageFiles embed.FS

// pageFile concatenates the named files of the embedded directory "page".
func pageFile(names ...string) (content []byte) {
	for _, name := range names {
		part, err := pageFiles.ReadFile("page/" + name)
		if err != nil {
			panic(err)
		}
		content = append(content, part...)
	}
	return content
}

func handlePage(mux *http.ServeMux) {
	mux.Handle("GET /{$}", file("text/html; charset=utf-8", pageFile("index.html")))
	mux.Handle("GET /page.js", file("text/javascript; charset=utf-8",
		pageFile("common.js", "pointer.js", "names.js", "summary.js", "cause.js", "freshness.js", "chart.js", "queues.js",
			"failing.js", "jobs.js", "bulk.js", "detail.js", "forms.js", "address.js", "main.js")))
}

func file(kind string, content []byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Content-Security-Policy",
			"default-src 'none'; connect-src 'self'; style-src 'unsafe-inline'; script-src 'self'; frame-ancestors 'self'")
		_, _ = w.Write(content)
	})
}
