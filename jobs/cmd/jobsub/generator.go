package main

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"
)

// minPayload is the smallest --size, in bytes. It leaves room for the job's number in the payload.
const minPayload = 40

// generator is an io.Reader that produces synthetic jobs, one per line. It is not safe for
// concurrent use.
type generator struct {
	left int64
	n    int64
	end  time.Time // when to stop generating; zero = no time limit
	own  bool
	run  string // makes the ids unique to this run
	size int
	buf  bytes.Buffer
}

func newGenerator(jobs int64, size int, own bool) *generator {
	return &generator{left: jobs, size: size, own: own, run: strconv.FormatInt(time.Now().UnixNano(), 36)}
}

// until makes g generate jobs until the time end, instead of a fixed number of them.
func (g *generator) until(end time.Time) { g.left, g.end = math.MaxInt64, end }

// Read implements io.Reader.
func (g *generator) Read(p []byte) (int, error) {
	if g.buf.Len() == 0 {
		if !g.end.IsZero() && !time.Now().Before(g.end) {
			g.left = 0
		}
		for i := 0; i < 64 && g.left > 0; i++ {
			g.line()
			g.left--
		}
		if g.buf.Len() == 0 {
			return 0, io.EOF
		}
	}
	return g.buf.Read(p)
}

// line appends one job to the buffer. Its payload has exactly g.size bytes.
func (g *generator) line() {
	g.n++
	if g.own {
		fmt.Fprintf(&g.buf, `{"id":"bench-%s-%d","queue":"bench","payload":`, g.run, g.n)
	}
	at := g.buf.Len()
	fmt.Fprintf(&g.buf, `{"n":%d,"pad":"`, g.n)
	for g.buf.Len()-at < g.size-2 {
		g.buf.WriteByte('x')
	}
	g.buf.WriteString(`"}`)
	if g.own {
		g.buf.WriteByte('}')
	}
	g.buf.WriteByte('\n')
}
