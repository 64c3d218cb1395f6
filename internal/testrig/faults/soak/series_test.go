package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// reportedOutcome is the outcome that the client reported for a command.
type reportedOutcome uint8

const (
	nothing   reportedOutcome = iota
	answered                  // the command ran at least once
	refused                   // the server replied LOADING and did not run the command
	maybe                     // the command may have run
	notSent                   // the command did not run
	withdrawn                 // the caller's context expired before the command was sent
)

func (w reportedOutcome) String() string {
	return [...]string{"nothing", "answered", "refused", "maybe", "not sent", "withdrawn"}[w]
}

// classify converts the error of a call to an outcome. It also returns an error for an error reply
// that only a bug in the library could cause.
func classify(err error) (reportedOutcome, error) {
	if err == nil {
		return answered, nil
	}
	var se *redis.ServerError
	switch fdengine.FateOf(err) {
	case carry.Answered:
		if errors.As(err, &se) && se.Code == "LOADING" {
			return refused, nil
		}
		return answered, fmt.Errorf("an answer that nothing here can cause: %w", err)
	case carry.NotSent:
		// A dial timeout also matches DeadlineExceeded, but unlike the caller's deadline it sets
		// CallError.Class.
		if ce := new(fdengine.CallError); errors.Is(err, context.DeadlineExceeded) && errors.As(err, &ce) && ce.Class == nil {
			return withdrawn, nil
		}
		return notSent, nil
	}
	return maybe, nil
}

// series is a sequence of commands, each of which stores a unique token on a server. A token
// consists of the series name and the command's number. Only one goroutine may call take; any
// goroutine may call note.
type series struct {
	name   string
	most   int   // maximum number of executions of one command
	epochs []int // first command of each epoch, which lasts until the Stream is reset; nil without a Stream

	mu struct {
		sync.Mutex
		outcomes []reportedOutcome
		id       []string // entry or job id per command, if the reply contained one
		wrongs   []error
	}
}

func newSeries(name string, most int) *series { return &series{name: name, most: most} }

// take returns the number and token of the next command.
func (s *series) take() (i int, token string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i = len(s.mu.outcomes)
	s.mu.outcomes, s.mu.id = append(s.mu.outcomes, nothing), append(s.mu.id, "")
	return i, s.name + "#" + strconv.Itoa(i)
}

// note records the outcome of command i. It must be called exactly once for each command.
func (s *series) note(i int, id string, err error) reportedOutcome {
	w, wrong := classify(err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.outcomes[i] != nothing {
		wrong = errors.Join(wrong, fmt.Errorf("told %v after %v", w, s.mu.outcomes[i]))
	}
	s.mu.outcomes[i], s.mu.id[i] = w, id
	if wrong != nil {
		s.mu.wrongs = append(s.mu.wrongs, fmt.Errorf("%s#%d: %w", s.name, i, wrong))
	}
	return w
}

// found is a stream entry, list element or job that was read back from a server.
type found struct{ id, token string }

// judge compares the recorded outcomes with has, the server's data in stored order, and returns the
// violations. It stops adding violations of individual commands once there are ten errors.
func (s *series) judge(has []found) (wrongs []error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wrongs = s.mu.wrongs
	wrong := func(i int, format string, args ...any) {
		if len(wrongs) < 10 {
			wrongs = append(wrongs, fmt.Errorf("%s#%d (told %v): %s", s.name, i, s.mu.outcomes[i], fmt.Sprintf(format, args...)))
		}
	}
	runs, ids := make([]int, len(s.mu.outcomes)), make(map[string]int, len(has))
	last := -1
	for _, f := range has {
		n, ok := strings.CutPrefix(f.token, s.name+"#")
		i, err := strconv.Atoi(n)
		if !ok || err != nil || i < 0 || i >= len(runs) {
			wrongs = append(wrongs, fmt.Errorf("%s: has the foreign token %q", s.name, f.token))
			continue
		}
		runs[i]++
		ids[f.id] = i
		// A Stream's commands run in order. A replay may restart at an earlier command, but must
		// not skip any.
		if s.epochs != nil && i > last+1 && s.most > 1 && !s.mayFollow(last, i) {
			wrong(i, "ran after %d, with a gap", last)
		}
		if s.epochs != nil && i < last && s.most == 1 {
			wrong(i, "ran after %d", last)
		}
		last = i
	}
	for i, w := range s.mu.outcomes {
		switch n := runs[i]; {
		case w == nothing:
			wrong(i, "was never settled")
		case w == answered && n == 0:
			wrong(i, "is lost")
		case (w == notSent || w == withdrawn || w == refused) && n > 0:
			wrong(i, "ran %d times", n)
		case n > s.most:
			wrong(i, "ran %d times, %d are allowed", n, s.most)
		}
		if id := s.mu.id[i]; id != "" {
			if of, ok := ids[id]; !ok || of != i {
				wrong(i, "was answered with id %q, which is of %d (%v)", id, of, ok)
			}
		}
	}
	s.gaps(runs, wrong)
	return wrongs
}

// missing returns the acknowledged commands whose entry or job id is absent from has, the server's
// data.
func (s *series) missing(has []found) (out []found) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := make(map[string]bool, len(has))
	for _, f := range has {
		ids[f.id] = true
	}
	for i, id := range s.mu.id {
		if id != "" && !ids[id] {
			out = append(out, found{id, s.name + "#" + strconv.Itoa(i)})
		}
	}
	return out
}

// mayFollow reports whether command i may run directly after command last although their numbers
// are not adjacent. That is allowed if every command that was skipped, since the last reset of the
// Stream before i, was withdrawn or refused.
func (s *series) mayFollow(last, i int) bool {
	for k := i; k > last; k-- {
		if s.begins(k) {
			return true
		}
		if k < i && s.mu.outcomes[k] != withdrawn && s.mu.outcomes[k] != refused {
			return false
		}
	}
	return true
}

// begins reports whether command i is the first on a new or freshly reset Stream.
func (s *series) begins(i int) bool {
	_, ok := slices.BinarySearch(s.epochs, i)
	return ok
}

// gaps checks that, between two resets of a Stream, no command ran after one that did not run.
// Withdrawn and refused commands are exempt.
func (s *series) gaps(runs []int, wrong func(int, string, ...any)) {
	gap := -1
	for i, n := range runs {
		switch {
		case s.epochs == nil:
			return
		case s.begins(i):
			gap = -1
		}
		switch w := s.mu.outcomes[i]; {
		case n == 0 && gap < 0 && w != withdrawn && w != refused:
			gap = i
		case n > 0 && gap >= 0:
			wrong(i, "ran behind %d, which did not (told %v)", gap, s.mu.outcomes[gap])
		}
	}
}

// sums adds the number of commands with each outcome to into.
func (s *series) sums(into *[withdrawn + 1]int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.mu.outcomes {
		into[w]++
	}
}
