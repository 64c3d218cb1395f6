package certs

import (
	"log/slog"
	"net/url"
	"strings"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// WarnOfUnfinished names the files that had an unfinished block when they were opened. Only the
// first call logs, since several clients may share f.
func (f *Files[T]) WarnOfUnfinished(log Log) {
	f.warn.Do(func() {
		for _, file := range f.unfinished {
			log(slog.LevelWarn, tlscert.UnfinishedWarning, "file", file)
		}
	})
}

// UnfinishedIn returns the TLS files of jobd or Redis URLs that have an unfinished block. It serves
// commands whose clients do not log. It skips pipes, and leaves errors to the URL's parser.
func UnfinishedIn(urls ...string) []string {
	var files []string
	var texts [][]byte
	for _, address := range urls {
		_, params, _ := strings.Cut(address, "?")
		query, _ := url.ParseQuery(params)
		for _, param := range []string{"tls-ca", "tls-cert", "tls-key"} {
			file := query.Get(param)
			if file == "" || isStream(file) {
				continue
			}
			if text, err := textfile.Read(file); err == nil {
				files = append(files, file)
				texts = append(texts, text)
			}
		}
	}
	return tlscert.Unfinished(files, texts)
}
