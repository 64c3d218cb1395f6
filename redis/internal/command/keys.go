package command

import (
	"strconv"
	"strings"
)

// KeySpec locates one run of keys among the arguments of a command, whose name is argument 0.
type KeySpec struct {
	// The run starts at argument Index. If Keyword is set, it starts after that word instead. The
	// search for the word begins at Index, and goes backwards from the end if Index is negative.
	Index   int
	Keyword string

	// If Counted is set, the argument at offset Count from the start of the run holds the number of
	// keys, and the first key is at offset First.
	Counted      bool
	Count, First int

	// If Counted is not set, the last key is at offset Last from the start of the run. A negative
	// Last counts from the last argument. A Limit of n > 1 means that only 1/n of the remaining
	// arguments are keys.
	Last, Limit int

	Step   int  // distance between keys, at least 1
	NotKey bool // the argument selects a slot but is not a key, like a sharded channel
}

// Range returns the positions of the first and last key among argc arguments; last < first if there
// is none. Positions stay within the arguments, also for a malformed command.
func (s *KeySpec) Range(argc int, arg func(int) []byte) (first, last int) {
	first = s.start(argc, arg)
	if first < 1 || first >= argc {
		return 0, -1
	}
	switch {
	case s.Counted:
		if first+s.Count >= argc {
			return 0, -1
		}
		n, err := strconv.Atoi(string(arg(first + s.Count)))
		if err != nil || n < 1 {
			return 0, -1
		}
		first += s.First
		last = first + (min(n, argc)-1)*s.Step
	case s.Last >= 0:
		last = first + s.Last
	default:
		last = first + (argc-first)/max(s.Limit, 1) + s.Last
	}
	return first, min(last, argc-1)
}

// start returns the index at which the run of keys starts, or 0 if Keyword is not found. It reads
// arguments in ascending order only, since callers decode them sequentially.
func (s *KeySpec) start(argc int, arg func(int) []byte) (at int) {
	if s.Keyword == "" {
		return s.Index
	}
	for i := max(s.Index, 1); i < argc && i <= argc+s.Index; i++ {
		if word := arg(i); len(word) == len(s.Keyword) && strings.EqualFold(string(word), s.Keyword) {
			at = i + 1
			if s.Index >= 0 {
				break
			}
		}
	}
	return at
}
