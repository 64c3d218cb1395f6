package state

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"sync"
)

// Newest says where a target has stored the last job that it acknowledged. Its places ascend, so a later
// copy of an acknowledged line up to Line belongs to another load.
type Newest struct {
	Target string // as in Place.Name
	Line   int64  // the highest line that the target has acknowledged
	Place  string // in the target's own format
}

func (n Newest) append(b []byte) []byte {
	return fmt.Appendf(b, "j=%s,%d,%s", url.QueryEscape(n.Target), n.Line, url.QueryEscape(n.Place))
}

func decodeNewest(value string) (n Newest, _ error) {
	parts := strings.Split(value, ",")
	if len(parts) != 3 {
		return n, errors.New("no place of a job")
	}
	var errs [3]error
	n.Target, errs[0] = url.QueryUnescape(parts[0])
	n.Line, errs[1] = strconv.ParseInt(parts[1], 10, 64)
	n.Place, errs[2] = url.QueryUnescape(parts[2])
	return n, errors.Join(errs[:]...)
}

// Newest returns what earlier runs have recorded for a target. Its Line is 0 if that is nothing.
func (p *Past) Newest(target string) Newest { return p.newest[target] }

// NewestLog records the Newest of one target. It is safe for concurrent use, and a nil one records nothing.
type NewestLog struct {
	target string

	mu struct {
		sync.Mutex
		line  int64
		place []byte // empty once it is written
	}
}

// NewestLog returns a log that is written with the journal, or nil if e is nil.
func (e *Evidence) NewestLog(target string) *NewestLog {
	if e == nil {
		return nil
	}
	l := &NewestLog{target: target}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.newest = append(e.mu.newest, l)
	return l
}

// Stored notes that the target has acknowledged line at place. Call it before Journal.Acked.
func (l *NewestLog) Stored(line int64, place string) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.line = max(l.mu.line, line)
	l.mu.place = append(l.mu.place[:0], place...)
}

// takeNewest returns the places that are not yet written.
func (e *Evidence) takeNewest() (all []Newest) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range e.mu.newest {
		l.mu.Lock()
		if len(l.mu.place) > 0 {
			all = append(all, Newest{l.target, l.mu.line, string(l.mu.place)})
		}
		l.mu.place = l.mu.place[:0]
		l.mu.Unlock()
	}
	return all
}
