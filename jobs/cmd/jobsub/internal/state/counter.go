package state

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/internal/lanetrace"
)

// Counter describes a key on a target that counts the jobs sent to it, and that is stored and lost
// together with them. The journal records the position of each acknowledged line in that count. If
// the key later holds a lower number, the lines after that position are lost.
//
// For a beanstalkd without a binlog, the key has the id of its process.
type Counter struct {
	Target string // as in Place.Name
	Key    string
	Number int64 // the key's number after the last acknowledged batch
	Time   int64 // when that batch was acknowledged, in Unix seconds
	Status Status

	Recreatable bool // all its jobs have ids, so a resend is safe; earlier releases created a missing key again
	Lasting     bool // the key does not expire, or only after weeks, so its absence counts as a loss
}

// Status is what happened to a Counter after its last acknowledged batch.
type Status uint8

const (
	Unchecked Status = iota // nothing is known, as after a kill
	Outage                  // the target became unusable
	Checked                 // the key was looked up, and may have been deleted since
	Kept                    // the key was looked up, and left on the server for a run that continues
)

// precedes reports whether a counter may change from s to next. The numbers of the statuses are stored,
// so they are not in that order.
func (s Status) precedes(next Status) bool {
	order := []Status{Unchecked, Outage, Kept, Checked}
	return slices.Index(order, s) < slices.Index(order, next)
}

// receipt is the state of a counter, and the lines that were acknowledged at consecutive positions.
type receipt struct {
	Counter
	first int64  // position of the first line, from 1
	lines []byte // two uvarints for each range of lines: its distance from the previous one, and its length
}

func packLines(lines Set) (b []byte) {
	var last int64
	for _, x := range lines.r {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(x.First-last)), uint64(x.Last-x.First+1))
		last = x.Last
	}
	return b
}

// linesIn appends the ranges of the lines whose position is in g.
func (r *receipt) linesIn(dst []Range, g lanetrace.Gap) ([]Range, error) {
	position, last := r.first, int64(0)
	for b := r.lines; len(b) > 0; {
		distance, n := binary.Uvarint(b)
		length, m := binary.Uvarint(b[max(n, 0):])
		if n <= 0 || m <= 0 {
			return nil, errors.New("no range of lines")
		}
		first := last + int64(distance)
		last = first + int64(length) - 1

		x := Range{max(first, first+g.From+1-position), min(last, first+g.To-position)}
		if x.First <= x.Last {
			dst = append(dst, x)
		}
		b, position = b[n+m:], position+int64(length)
	}
	return dst, nil
}

func (r *receipt) append(b []byte) []byte {
	name := "p"
	if r.Lasting {
		name = "e"
	}
	b = fmt.Appendf(b, "%s=%s,%s,%d:%d:%d:%t:%d,", name, url.QueryEscape(r.Target), url.QueryEscape(r.Key), r.Number, r.Time, r.Status, r.Recreatable, r.first)
	return base64.RawStdEncoding.AppendEncode(b, r.lines)
}

func decodeReceipt(value string) (r receipt, err error) {
	parts := strings.Split(value, ",")
	if len(parts) != 4 {
		return r, errors.New("no counter")
	}
	var errs [4]error
	r.Target, errs[0] = url.QueryUnescape(parts[0])
	r.Key, errs[1] = url.QueryUnescape(parts[1])
	errs[2] = r.decodeNumbers(parts[2])
	r.lines, errs[3] = base64.RawStdEncoding.DecodeString(parts[3])
	return r, errors.Join(errs[:]...)
}

// decodeNumbers does without fmt.Sscanf, which would take half of the time to read a file with many counters.
func (r *receipt) decodeNumbers(text string) error {
	words := strings.Split(text, ":")
	if len(words) != 5 {
		return errors.New("no numbers of a counter")
	}

	var errs [5]error
	var status uint64
	r.Number, errs[0] = strconv.ParseInt(words[0], 10, 64)
	r.Time, errs[1] = strconv.ParseInt(words[1], 10, 64)
	status, errs[2] = strconv.ParseUint(words[2], 10, 8)
	r.Recreatable, errs[3] = strconv.ParseBool(words[3])
	r.first, errs[4] = strconv.ParseInt(words[4], 10, 64)
	r.Status = Status(status)
	return errors.Join(errs[:]...)
}

// counterList holds counters in the order of their first use. A load into a set on a cluster has one for each
// slot and run. The zero value is empty.
type counterList struct {
	all   []Counter
	index map[string]int // by key
}

// find returns the counter with that key, or nil.
func (l *counterList) find(key string) *Counter {
	if i, ok := l.index[key]; ok {
		return &l.all[i]
	}
	return nil
}

// set replaces the counter with the key of c, or appends c.
func (l *counterList) set(c Counter) {
	if old := l.find(c.Key); old != nil {
		*old = c
		return
	}

	if l.index == nil {
		l.index = map[string]int{}
	}
	l.index[c.Key] = len(l.all)
	l.all = append(l.all, c)
}

// maxChecked is how many checked counters of a queue a run knows. The key of such a counter was deleted,
// and comes back only if a failover undoes the end of its run, which one of the next runs sees.
const maxChecked = 8

// withoutOldChecked keeps a file that has had many runs from making each further run read all of their keys.
func (l *counterList) withoutOldChecked() (recent counterList) {
	checked := map[[2]string]int{}
	var kept []Counter
	for _, c := range slices.Backward(l.all) {
		group := [2]string{c.Target}
		if queue, _, ok := strings.CutLast(c.Key, ":producer:"); ok {
			group[1] = queue
		}
		if c.Status == Checked {
			checked[group]++
		}
		if c.Status != Checked || checked[group] <= maxChecked {
			kept = append(kept, c)
		}
	}

	for _, c := range slices.Backward(kept) {
		recent.set(c)
	}
	return recent
}
