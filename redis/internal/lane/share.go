package lane

import (
	"bytes"
	"fmt"
	"iter"
	"strconv"
	"strings"
)

// Share returns the jobs of a stream without the words that each has in common with the one before it,
// because the server pays for each word. body and widths are as for [Arrange].
//
// The layout is that of [Layout], with the positions of the missing words: "6x100,1,3" is 100 jobs of 6
// words, of which the first and the third are left out. A position is shorter than any encoded word.
// Only jobs of equal width share words.
func Share(body string, widths iter.Seq[int]) Calls {
	var (
		previous           []string // the encoded words of the last job
		text               strings.Builder
		runs, ofRun, ofJob []byte // the layout, and the missing positions of the current run and job
		count, words       int
	)
	endRun := func() {
		if count > 0 {
			runs = fmt.Appendf(runs, "%dx%d%s ", len(previous), count, ofRun)
		}
		count = 0
	}

	text.Grow(len(body))
	for width := range widths {
		if width != len(previous) {
			endRun()
			previous = append(previous[:0], make([]string, width)...)
		}

		ofJob = ofJob[:0]
		for i := range previous {
			word := body[:wordSize(body)]
			body = body[len(word):]
			if word == previous[i] {
				ofJob = strconv.AppendInt(append(ofJob, ','), int64(i+1), 10)
				continue
			}
			text.WriteString(word)
			previous[i] = word
			words++
		}

		if !bytes.Equal(ofJob, ofRun) {
			endRun()
			ofJob, ofRun = ofRun, ofJob
		}
		count++
	}
	endRun()
	return Calls{Args: text.String(), ArgCount: words, Layout: string(runs)}
}
