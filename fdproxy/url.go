package main

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/redis"
)

// parseServerURL parses the value of --to: a URL for [redis.ParseURL] that may also name TLS files.
func parseServerURL(text string) (o redis.Options, files tlscert.URLFiles, err error) {
	fields := map[string]*string{"tls-ca": &files.CA, "tls-cert": &files.Cert, "tls-key": &files.Key}
	base, query, hasQuery := strings.Cut(text, "?") // url.Parse rejects some lists of hosts
	var others []string
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		field := fields[name]
		switch {
		case field == nil:
			others = append(others, pair)
			continue
		case *field != "":
			return o, files, fmt.Errorf("%s is given twice", name)
		case value == "":
			return o, files, fmt.Errorf("%s has no value", name)
		}
		if *field, err = url.QueryUnescape(value); err != nil {
			return o, files, fmt.Errorf("%s cannot be parsed; write a %% as %%25", name)
		}
	}
	if hasQuery {
		base += "?" + strings.Join(others, "&")
	}
	if o, err = redis.ParseURL(base); err != nil {
		return o, files, err
	}
	return o, files, files.Validate(o.TLS)
}
