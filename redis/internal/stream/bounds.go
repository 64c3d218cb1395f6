package stream

import (
	"fmt"
	"math"
	"math/rand/v2"
)

// Bounds returns r.From and r.To as inclusive stream ids, because test servers such as miniredis do
// not support exclusive ones.
func (r Range) Bounds() (from, to string) {
	var ms, seq uint64
	exclusive := func(bound string) bool {
		_, err := fmt.Sscanf(bound, "(%d-%d", &ms, &seq)
		return err == nil
	}
	from, to = r.From, r.To
	if exclusive(from) && ms&seq != math.MaxUint64 {
		seq++
		if seq == 0 {
			ms++
		}
		from = fmt.Sprintf("%d-%d", ms, seq)
	}
	if exclusive(to) && ms|seq != 0 {
		seq--
		if seq == math.MaxUint64 {
			ms--
		}
		to = fmt.Sprintf("%d-%d", ms, seq)
	}
	return from, to
}

// randomID returns an id between two others, inclusive. It need not be the id of an entry.
func randomID(low, high string) string {
	var lowMs, lowSeq, highMs, highSeq uint64
	if _, err := fmt.Sscanf(low+" "+high, "%d-%d %d-%d", &lowMs, &lowSeq, &highMs, &highSeq); err != nil || !above(high, low) {
		return low
	}
	if lowMs == highMs {
		return fmt.Sprintf("%d-%d", lowMs, lowSeq+1+rand.N(highSeq-lowSeq))
	}
	return fmt.Sprintf("%d-0", lowMs+1+rand.N(highMs-lowMs))
}
