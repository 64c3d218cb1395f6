package tlscert

import (
	"log/slog"
	"net/url"
	"strings"
)

// Unfinished returns the loaded files that have an unfinished block.
func (f *Files[T]) Unfinished() []string { return Unfinished(f.names, f.loaded.Load().texts) }

// WarnOfUnfinished names the loaded files that have an unfinished block. Only the
// first call logs, since several clients may share f.
func (f *Files[T]) WarnOfUnfinished(log Log) {
	f.warn.Do(func() {
		for _, file := range f.Unfinished() {
			log(slog.LevelWarn, UnfinishedWarning, "file", file)
		}
	})
}

// UnfinishedIn returns the TLS files of jobd or Redis URLs that have an unfinished block. It serves
// commands whose clients do not log. It skips pipes, and leaves errors to the URL's parser.
func UnfinishedIn(read ReadFunc, urls ...string) []string {
	var files []string
	var texts [][]byte
	for _, address := range urls {
		_, params, _ := strings.Cut(address, "?")
		query, _ := url.ParseQuery(params)
		for _, param := range []string{"tls-ca", "tls-cert", "tls-key"} {
			file := query.Get(param)
			if file == "" || IsStream(file) {
				continue
			}
			if text, err := read(file); err == nil {
				files = append(files, file)
				texts = append(texts, text)
			}
		}
	}
	return Unfinished(files, texts)
}
