package lanelog

import (
	"errors"
	"iter"
	"strconv"
	"strings"
)

// lines is a sequence of line numbers, as runs of consecutive ones.
type lines []run

type run struct{ first, last int64 }

func (l *lines) add(line int64) {
	if n := len(*l); n > 0 && (*l)[n-1].last == line-1 {
		(*l)[n-1].last = line
	} else {
		*l = append(*l, run{line, line})
	}
}

func (l lines) first() int64 { return l[0].first }

func (l *lines) dropFirst() {
	if r := &(*l)[0]; r.first < r.last {
		r.first++
	} else {
		*l = (*l)[1:]
	}
}

func (l lines) all() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for _, r := range l {
			for line := r.first; line <= r.last; line++ {
				if !yield(line) {
					return
				}
			}
		}
	}
}

func (l lines) String() string {
	var b []byte
	for i, r := range l {
		if i > 0 {
			b = append(b, ';')
		}
		b = strconv.AppendInt(b, r.first, 10)
		if r.last > r.first {
			b = strconv.AppendInt(append(b, '-'), r.last, 10)
		}
	}
	return string(b)
}

func parseLines(text string) (l lines, err error) {
	for part := range strings.SplitSeq(text, ";") {
		first, last, isRange := strings.Cut(part, "-")
		if !isRange {
			last = first
		}
		a, errA := strconv.ParseInt(first, 10, 64)
		b, errB := strconv.ParseInt(last, 10, 64)
		if errA != nil || errB != nil || b < a {
			return nil, errors.New("no range of lines")
		}
		l = append(l, run{a, b})
	}
	return l, nil
}
