package queue

import (
	"math/bits"
	"slices"
	"sort"
)

// stateIndex holds one set of job indexes per state, so that a query visits only matching jobs. It
// is derived from the jobs and is not stored.
type stateIndex [len(names)]indexSet

// anyState selects the set of all jobs in a stateIndex. Forgotten jobs are in no set.
const anyState = forgotten

func (x *stateIndex) change(index uint64, from, to state) {
	if from != forgotten {
		x[from].remove(index)
	} else {
		x[anyState].add(index)
	}
	if to != forgotten {
		x[to].add(index)
	} else {
		x[anyState].remove(index)
	}
}

// indexSet is an ordered set of positive numbers, stored as a sparse bitmap. The bitmap's words are
// split into short slices (runs), so that an insertion moves few words. The zero value is empty.
type indexSet struct {
	runs [][]bitWord // ascending; none is empty unless it is the only one
}

// bitWord is a bitmap of the set members from base to base+63. At least one bit is set.
type bitWord struct{ base, bits uint64 }

const maxRun = 128 // maximum words per run

// search returns the position of the word that contains n, or where that word would be inserted.
// s.runs must not be empty.
func (s *indexSet) search(n uint64) (run, at int) {
	n &^= 63
	if first := s.runs[0]; len(first) > 0 && first[0].base >= n { // fast path: jobs are mostly removed at the front
		return 0, 0
	}
	run = len(s.runs) - 1
	if run > 0 && s.runs[run][0].base > n {
		run = sort.Search(run, func(i int) bool { return s.runs[i+1][0].base > n })
	}
	words := s.runs[run]
	if last := len(words) - 1; last >= 0 && words[last].base == n {
		return run, last
	}
	return run, sort.Search(len(words), func(i int) bool { return words[i].base >= n })
}

func (s *indexSet) add(n uint64) {
	if s.runs == nil {
		s.runs = make([][]bitWord, 1)
	}
	run, at := s.search(n)
	words, w := s.runs[run], bitWord{n &^ 63, 1 << (n & 63)}
	if at < len(words) && words[at].base == w.base {
		words[at].bits |= w.bits
		return
	}
	if len(words) == maxRun {
		s.runs[run] = slices.Clone(words[:maxRun/2])
		s.runs = slices.Insert(s.runs, run+1, slices.Clone(words[maxRun/2:]))
		s.add(n)
		return
	}
	s.runs[run] = slices.Insert(words, at, w)
}

func (s *indexSet) remove(n uint64) {
	if s.runs == nil {
		return
	}
	run, at := s.search(n)
	words := s.runs[run]
	if at == len(words) || words[at].base != n&^63 {
		return
	}
	words[at].bits &^= 1 << (n & 63)
	if words[at].bits != 0 {
		return
	}
	words = slices.Delete(words, at, at+1)
	switch {
	case len(words) == 0 && len(s.runs) > 1:
		s.runs = slices.Delete(s.runs, run, run+1)
	case len(words) < cap(words)/8:
		s.runs[run] = append([]bitWord(nil), words...)
	default:
		s.runs[run] = words
	}
}

// next returns the lowest member above after, or 0.
func (s *indexSet) next(after uint64) uint64 { return s.skip(after, 0) }

// skip is like next, but skips count members first.
func (s *indexSet) skip(after uint64, count int) uint64 {
	if s.runs == nil {
		return 0
	}
	for run, at := s.search(after); run < len(s.runs); run, at = run+1, 0 {
		for _, w := range s.runs[run][at:] {
			if w.base <= after {
				w.bits &^= 2<<(after&63) - 1
			}
			if n := bits.OnesCount64(w.bits); n <= count {
				count -= n
				continue
			}
			for range count {
				w.bits &= w.bits - 1
			}
			return w.base + uint64(bits.TrailingZeros64(w.bits))
		}
	}
	return 0
}

// previous returns the highest member below before, or 0 if there is none. If before is 0, it
// returns the highest member of the set.
func (s *indexSet) previous(before uint64) uint64 {
	if s.runs == nil {
		return 0
	}
	most := before - 1
	run, at := s.search(most)
	for words := s.runs[run][:min(at+1, len(s.runs[run]))]; ; words = s.runs[run] {
		for _, w := range slices.Backward(words) {
			if w.base == most&^63 {
				w.bits &= 2<<(most&63) - 1
			}
			if w.base <= most && w.bits != 0 {
				return w.base + uint64(bits.Len64(w.bits)) - 1
			}
		}
		run--
		if run < 0 {
			return 0
		}
	}
}

// matching returns the jobs of a queue in a state. An empty name or anyState selects all.
func (s *State) matching(queue string, is state) *indexSet {
	if queue == "" {
		return &s.byState[is]
	}
	if q := s.queues[queue]; q != nil {
		return &q.byState[is]
	}
	return new(indexSet)
}
