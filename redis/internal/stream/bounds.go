package stream

import (
	"fmt"
	"math"
)

// Bounds returns From and To as inclusive ids, because test servers such as miniredis lack
// exclusive ones.
func (r Range) Bounds() (from, to string) {
	var ms, seq uint64
	exclusive := func(bound string) bool {
		_, err := fmt.Sscanf(bound, "(%d-%d", &ms, &seq)
		return err == nil
	}
	from, to = r.From, r.To
	if exclusive(from) && ms&seq != math.MaxUint64 {
		if seq++; seq == 0 {
			ms++
		}
		from = fmt.Sprintf("%d-%d", ms, seq)
	}
	if exclusive(to) && ms|seq != 0 {
		if seq--; seq == math.MaxUint64 {
			ms--
		}
		to = fmt.Sprintf("%d-%d", ms, seq)
	}
	return from, to
}
