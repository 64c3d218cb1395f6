package hostile

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// cutMode describes how a connection is cut.
type cutMode struct {
	how          memnet.Cut
	inexactWrite bool
	read         int
}

// cutModes returns four kinds of cut: a close after all sent bytes arrive, a reset that drops unread
// bytes, the same reset with a server that reads slowly, and a cut where a failed write does not
// report how many bytes it sent.
func cutModes() []cutMode {
	return []cutMode{
		{},
		{how: memnet.Cut{Reset: true, Drop: true}},
		{how: memnet.Cut{Reset: true, Drop: true}, read: 16},
		{inexactWrite: true},
	}
}

// sweep cuts the connection at every byte offset of one side: the handshake, the requests or the
// replies. The full run tries every pipeline variant and kind of cut at each offset. The short run
// tries one combination per offset, plus all variants at request and reply boundaries, and covers
// only every third offset of the handshake.
func sweep(t *testing.T, k kit, of side) {
	sizeOf := measured(t, k)
	one := func(v variant, at, manner int) {
		m := cutModes()[manner]
		p := plan{variant: v, cut: cut{of, at}, how: m.how, inexactWrite: m.inexactWrite && of == requests, read: m.read}
		judgeExactly(t, runPlan(t, k, p), sizeOf(v))
	}
	for i := range variants {
		z := sizeOf(variantOf(i))
		if tally.Full() {
			for at := 0; at <= z.last(of); at++ {
				for m := range cutModes() {
					one(variantOf(i), at, m)
				}
			}
			continue
		}
		for n, end := range z.ends(of) {
			for _, at := range []int{end - 1, end} {
				one(variantOf(i), at, (i+n)%len(cutModes()))
			}
		}
	}
	step := 1
	if of == setup {
		step = 3
	}
	for at := 0; !tally.Full() && at <= sizeOf(variantOf(0)).last(of); at += step {
		one(variantOf(at/len(cutModes())%variants), at, at%len(cutModes()))
	}
}

func each(t *testing.T, f func(t *testing.T, k kit), more ...kit) {
	for _, k := range append(more, redisKit(3), beanstalkKit(true)) {
		t.Run(k.name, func(t *testing.T) { f(t, k) })
	}
}

func TestCutAtAnyRequestByteRespectsRetryClasses(t *testing.T) {
	each(t, func(t *testing.T, k kit) { sweep(t, k, requests) })
}

func TestCutAtAnyReplyByteRespectsRetryClasses(t *testing.T) {
	each(t, func(t *testing.T, k kit) { sweep(t, k, responses) })
}

func TestCutAtAnyHandshakeByteFailsNoCommand(t *testing.T) {
	each(t, func(t *testing.T, k kit) { sweep(t, k, setup) }, redisKit(2)) // RESP2 has a different handshake
}

func TestTwoConsecutiveCutsPreserveDeliveryGuarantees(t *testing.T) {
	each(t, func(t *testing.T, k kit) {
		r, sizeOf := tally.Rand(uint64(len(k.name))), measured(t, k)
		for i := range tally.Count(40, 5000) {
			v := variantOf(i % variants)
			z := sizeOf(v)
			m := cutModes()[r.IntN(4)]
			p := plan{variant: v, how: m.how, inexactWrite: m.inexactWrite, read: m.read}
			switch r.IntN(3) {
			case 0:
				p.cut = cut{setup, r.IntN(z.hello + 1)}
			case 1:
				p.cut = cut{requests, r.IntN(z.requests + 1)}
			case 2:
				p.cut = cut{responses, r.IntN(z.responses + 1)}
			}
			if r.IntN(2) == 0 {
				p.second = cut{requests, r.IntN(z.hello + z.requests + 1)}
			} else {
				p.second = cut{responses, r.IntN(z.responses + 1)}
			}
			s := runPlan(t, k, p)
			judge(t, s)
			require.Greater(t, len(s.conns), 1)
		}
	})
}
