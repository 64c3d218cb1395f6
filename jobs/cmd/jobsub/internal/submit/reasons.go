package submit

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// Reason counts the jobs that failed with the same fate and error text.
type Reason struct {
	Fate string `json:"fate"` // same values as Note.Fate
	Text string `json:"reason"`
	Jobs int64  `json:"jobs"`
}

// A run keeps up to maxReasons distinct failure reasons, each truncated to reasonBytes. Further
// reasons are counted together as otherReason.
const (
	maxReasons  = 16
	reasonBytes = 240
	otherReason = "other reasons"
)

// reasons counts failed jobs by fate and error text. It is not safe for concurrent use.
type reasons struct {
	counts map[Reason]int64
	others map[carry.Fate]int64
	reused *reusedIDError // the first one, which stands for all
}

func (r *reasons) add(fate carry.Fate, err error) {
	if r.counts == nil {
		r.counts, r.others = map[Reason]int64{}, map[carry.Fate]int64{}
	}
	if e, ok := err.(*reusedIDError); ok {
		r.reused = cmp.Or(r.reused, e)
		err = r.reused
	}
	key := Reason{Fate: fate.String(), Text: reasonOf(err)}
	if _, known := r.counts[key]; !known && len(r.counts) == maxReasons {
		r.others[fate]++
		return
	}
	r.counts[key]++
}

func (r *reasons) all() []Reason {
	var all []Reason
	for key, n := range r.counts {
		key.Jobs = n
		all = append(all, key)
	}
	for fate, n := range r.others {
		all = append(all, Reason{fate.String(), otherReason, n})
	}
	slices.SortFunc(all, func(a, b Reason) int {
		return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), cmp.Compare(a.Fate, b.Fate), cmp.Compare(a.Text, b.Text))
	})
	return all
}

// reasonOf returns the text of err without the number of sends and the addresses of the connection,
// so that jobs that failed for the same reason get the same text.
func reasonOf(err error) string {
	var parts []string
	for err != nil {
		var ce *fdengine.CallError
		var op *net.OpError
		if errors.As(err, &ce) {
			if ce.Class != nil {
				parts = append(parts, ce.Class.Error())
			}
			if err = ce.Cause; err == nil && ce.Class == nil {
				parts = append(parts, ce.Fate.String())
			}
			continue
		}
		if errors.As(err, &op) && op.Err != nil && op.Source != nil {
			if text := op.Err.Error(); strings.HasPrefix(text, op.Op+":") {
				parts = append(parts, text)
			} else {
				parts = append(parts, op.Op, text)
			}
		} else {
			parts = append(parts, err.Error())
		}
		break
	}
	text := strings.Join(strings.Fields(strings.ToValidUTF8(strings.Join(parts, ": "), "?")), " ")
	if len(text) > reasonBytes {
		text = strings.ToValidUTF8(text[:reasonBytes], "") + "..."
	}
	return text
}
