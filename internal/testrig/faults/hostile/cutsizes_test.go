package hostile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// sizes holds the byte counts of a run without a cut.
type sizes struct {
	hello, requests      int   // bytes sent by the client: the handshake, and the five requests
	helloBack, responses int   // bytes sent by the server: the handshake, and all replies including the handshake
	records, replies     []int // size of each of the five requests and replies, in order
}

// last returns the highest offset at which the given side can be cut.
func (z sizes) last(of side) int {
	return map[side]int{setup: z.hello, requests: z.requests, responses: z.responses}[of]
}

// ends returns the end offset of each of the five requests or replies.
func (z sizes) ends(of side) (out []int) {
	at, each := 0, z.records
	switch of {
	case setup:
		return nil
	case responses:
		at, each = z.helloBack, z.replies
	}
	for _, n := range each {
		at += n
		out = append(out, at)
	}
	return out
}

// measure runs the pipeline without a cut and returns its byte counts.
func measure(t *testing.T, k kit, v variant) (z sizes) {
	s := runPlan(t, k, plan{variant: v})
	judge(t, s)
	require.Len(t, s.conns, 1)
	c := s.conns[0]
	z.hello = c.hello
	ends := map[int]int{} // maps the offset at which a request ends to the total reply bytes up to that request
	for _, m := range c.marks {
		ends[m.got] = m.back
	}
	z.helloBack = ends[z.hello]
	for _, c := range s.five {
		before := ends[z.hello+z.requests]
		z.requests += len(c.enc)
		z.records = append(z.records, len(c.enc))
		z.replies = append(z.replies, ends[z.hello+z.requests]-before)
	}
	z.responses = ends[z.hello+z.requests]
	return z
}

// measured returns a function that caches the result of measure for each variant.
func measured(t *testing.T, k kit) func(v variant) sizes {
	known := map[variant]sizes{}
	return func(v variant) sizes {
		z, ok := known[v]
		if !ok {
			z = measure(t, k, v)
			known[v] = z
		}
		return z
	}
}
