package state

import (
	"cmp"
	"errors"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// Range is an inclusive range of line numbers.
type Range struct{ First, Last int64 }

// Set is a set of line numbers, stored as ascending ranges that neither overlap nor touch. Its
// memory grows with the number of gaps, not of lines. The zero value is empty. A Set is not safe
// for concurrent use.
type Set struct{ r []Range }

// Add adds the lines first to last. It does nothing if last is before first.
func (s *Set) Add(first, last int64) {
	if last < first {
		return
	}
	if n := len(s.r); n > 0 && s.r[n-1].Last == first-1 { // fast path: extend the last range
		s.r[n-1].Last = last
		return
	}
	from := s.at(first - 1) // the first range that overlaps or touches
	to := from
	for to < len(s.r) && s.r[to].First <= last+1 {
		first, last = min(first, s.r[to].First), max(last, s.r[to].Last)
		to++
	}
	s.r = slices.Replace(s.r, from, to, Range{first, last})
}

// Remove removes line n.
func (s *Set) Remove(n int64) { s.RemoveRange(n, n) }

// RemoveRange removes the lines first to last. It does nothing if last is before first.
func (s *Set) RemoveRange(first, last int64) {
	from := s.at(first)
	to := from
	for to < len(s.r) && s.r[to].First <= last {
		to++
	}
	if last < first || from == to {
		return
	}
	var rest []Range
	if r := s.r[from]; r.First < first {
		rest = append(rest, Range{r.First, first - 1})
	}
	if r := s.r[to-1]; last < r.Last {
		rest = append(rest, Range{last + 1, r.Last})
	}
	s.r = slices.Replace(s.r, from, to, rest...)
}

// Has reports whether line n is in the set.
func (s *Set) Has(n int64) bool {
	i := s.at(n)
	return i < len(s.r) && s.r[i].First <= n
}

// overlaps reports whether a line of x is in the set.
func (s *Set) overlaps(x Range) bool {
	i := s.at(x.First)
	return i < len(s.r) && s.r[i].First <= x.Last
}

// at returns the index of the first range that ends at or after line n.
func (s *Set) at(n int64) int {
	return sort.Search(len(s.r), func(i int) bool { return s.r[i].Last >= n })
}

// Count returns the number of lines in the set.
func (s *Set) Count() (n int64) {
	for _, r := range s.r {
		n += r.Last - r.First + 1
	}
	return n
}

// Watermark returns the highest n such that the set contains all lines from 1 to n, or 0 if it
// lacks line 1.
func (s *Set) Watermark() int64 {
	if len(s.r) == 0 || s.r[0].First > 1 {
		return 0
	}
	return s.r[0].Last
}

// Ranges returns the set's ranges in ascending order. The Set owns the slice, which is valid until
// the Set changes.
func (s *Set) Ranges() []Range { return s.r }

// Union returns a new set with the lines of both sets.
func (s *Set) Union(other Set) (all Set) {
	ranges := slices.Concat(s.r, other.r)
	slices.SortFunc(ranges, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	for _, x := range ranges {
		all.Add(x.First, x.Last)
	}
	return all
}

// Clone returns a deep copy of the set.
func (s *Set) Clone() Set { return Set{slices.Clone(s.r)} }

// String returns the set in the form 3,7-9.
func (s *Set) String() string { return string(s.append(nil)) }

func (s *Set) append(b []byte) []byte {
	for i, x := range s.r {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendInt(b, x.First, 10)
		if x.Last > x.First {
			b = strconv.AppendInt(append(b, '-'), x.Last, 10)
		}
	}
	return b
}

// Parse adds the lines of a list in the form of String.
func (s *Set) Parse(list string) error {
	for part := range strings.SplitSeq(list, ",") {
		first, last, more := strings.Cut(part, "-")
		if !more {
			last = first
		}
		a, err := strconv.ParseInt(first, 10, 63) // Add needs the line after the last
		if err != nil {
			return err
		}
		b, err := strconv.ParseInt(last, 10, 63)
		if err != nil {
			return err
		}
		if a < 1 || b < a {
			return errors.New("no range of lines")
		}
		s.Add(a, b)
	}
	return nil
}

func (s *Set) clear() { s.r = s.r[:0] }
