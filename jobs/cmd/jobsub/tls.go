package main

import (
	"github.com/fdengine/fullduplex/internal/tlscert"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

// warnOfUnfinished names the TLS files of the URLs that have an unfinished block.
func (s std) warnOfUnfinished(urls ...string) {
	for _, file := range tlscert.UnfinishedIn(textfile.Read, urls...) {
		s.say("warning: %s: %s", file, tlscert.UnfinishedWarning)
	}
}
