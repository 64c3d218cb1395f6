package lane

import (
	"fmt"
	"iter"
	"strings"
)

// Share returns the jobs of a stream without the leading words that each has in common with the one
// before it, because the server pays for each word. body and widths are as for [Arrange].
//
// The layout is that of [Layout], with the number of missing words: "6x100,5" is 100 jobs of 6 words,
// of which 5 are left out. Only jobs of equal width share words.
func Share(body string, widths iter.Seq[int]) Calls {
	var (
		words         section
		text          strings.Builder
		runs          []byte
		width, shared int // of the jobs in the current run
		count         int
	)
	endRun := func() {
		if count > 0 {
			runs = fmt.Appendf(runs, "%dx%d,%d ", width, count, shared)
		}
		count = 0
	}

	text.Grow(len(body))
	for w := range widths {
		if w != width {
			words.previous = ""
		}
		var n int
		var own string
		n, own, body = words.take(body, w)
		text.WriteString(own)

		if w != width || n != shared {
			endRun()
		}
		width, shared = w, n
		count++
	}
	endRun()
	return Calls{Args: text.String(), ArgCount: words.words, Layout: string(runs)}
}
