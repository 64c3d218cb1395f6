// Package jobpage has the web page that jobd and the sets of queues share. It serves the page's two
// files, and knows nothing of the JSON routes that they call.
//
// The scripts in the directory "page" are joined into one. Those named after a backend define the
// object "backend", through which the others reach jobd or a set.
package jobpage

import (
	"embed"
	"net/http"
	"slices"
	"strings"
)

//go:embed page
var files embed.FS

// Page is the page for one backend.
type Page struct {
	HTML, Script http.Handler
}

// Jobd returns the page of jobd, which loads its script from the relative URL "page.js".
func Jobd() Page { return build("jobd", "page.js", "jobd_jobs.js", "jobd_bulk.js", "jobd.js") }

// Set returns the page of a set of queues, which loads its script from "?route=page.js".
func Set() Page { return build("set", "?route=page.js", "set_queues.js", "set.js") }

func build(backend, scriptURL string, own ...string) Page {
	shared := []string{
		"common.js", "pointer.js", "names.js", "typos.js", "summary.js", "cause.js", "grouping.js", "freshness.js", "chart.js",
		"queues.js", "failing.js", "jobs.js", "bulk.js", "detail.js", "forms.js", "address.js",
	}
	html := strings.NewReplacer("$BACKEND", backend, "$SCRIPT", scriptURL).Replace(join("index.html"))
	script := join(slices.Concat(shared, own, []string{"main.js"})...)
	return Page{File("text/html; charset=utf-8", []byte(html)), File("text/javascript; charset=utf-8", []byte(script))}
}

// join concatenates files of the directory "page".
func join(names ...string) string {
	var content strings.Builder
	for _, name := range names {
		part, err := files.ReadFile("page/" + name)
		if err != nil {
			panic(err)
		}
		content.Write(part)
	}
	return content.String()
}

// File serves content of that media type, with the page's security policy.
func File(kind string, content []byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Content-Security-Policy",
			"default-src 'none'; connect-src 'self'; style-src 'unsafe-inline'; script-src 'self'; frame-ancestors 'self'")
		_, _ = w.Write(content)
	})
}
