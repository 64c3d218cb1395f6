// Package lanelog records which input line has which position in the lane of a Redis producer, so
// that a resumed run can tell from the lane which jobs in flight were appended. It encodes fields for
// jobsub's journal, and knows neither the journal's file nor the server.
//
// Syncing each batch's lines would be slow. So a run announces the lines that it is going to give to
// a lane, together with its intent to send them, and they take consecutive positions. Only a departure
// from that plan, or a dropped job, needs a sync of its own, before the next batch is sent.
//
// A Series is the lines that one run gives to one target's producer. Its fields are:
//
//	SERIES,p,1-80;83             the plan: these lines follow those planned before
//	SERIES,a,TARGET,KEY,500,81   an anchor: the planned lines from 81 on follow position 500 of KEY
//	SERIES,x,17;70-80            these planned lines were certainly not appended
//	SERIES,k,18-20               these were dropped for their ids, although the lane counts them
package lanelog

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"sync"
)

// Log holds the series of one run. It is safe for concurrent use.
type Log struct {
	sync   func(target, key string, fields []string) error
	mu     sync.Mutex // guards series
	series []*Series
}

// New returns a Log that calls sync to make fields durable, before a batch is sent to key.
func New(sync func(target, key string, fields []string) error) *Log { return &Log{sync: sync} }

// NewSeries starts the series of a target.
func (l *Log) NewSeries(target string) *Series {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &Series{log: l, id: rand.Text()[:10], target: target}
	l.series = append(l.series, s)
	return s
}

// InUse reports whether there is a series.
func (l *Log) InUse() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.series) > 0
}

// TakePlans returns the fields for the lines that were planned since the last call. They must be
// durable before those lines are submitted. Call it on the goroutine that calls Series.Plan.
func (l *Log) TakePlans() (fields []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.series {
		if len(s.staged) > 0 {
			fields = append(fields, s.id+",p,"+s.staged.String())
			s.mu.Lock()
			s.mu.planned = append(s.mu.planned, s.staged...)
			s.mu.Unlock()
			s.staged = s.staged[:0]
		}
	}
	return fields
}

// Series numbers the lines that go to one producer. One goroutine calls Plan, and the other methods
// are called for one batch at a time.
type Series struct {
	log        *Log
	id, target string
	staged     lines // planned, and not yet taken for the journal
	mu         struct {
		sync.Mutex
		planned lines // taken for the journal, and not yet in a batch
	}

	batch             []job // the latest batch
	excluded, dropped lines // not yet written
	// The planned line after the latest batch has the position next in key, unless adrift is set.
	key    string
	next   int64
	adrift bool
}

type job struct {
	line     int64
	anchored bool // its position does not follow from that of the job before it
	appended bool
	dropped  bool
}

// Plan announces that line will be submitted. Lines must ascend.
func (s *Series) Plan(line int64) { s.staged.add(line) }

// Seal starts a batch with the given lines. The jobs of the batch before it that were not passed to
// Appended must have been refused. Planned lines that it passes over have failed without a position.
func (s *Series) Seal(batch []int64) {
	for _, j := range s.batch {
		if !j.appended {
			s.excluded.add(j.line)
		} else if j.dropped {
			s.dropped.add(j.line)
		}
	}
	s.batch = s.batch[:0]
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, line := range batch {
		for planned := &s.mu.planned; len(*planned) > 0 && planned.first() < line; planned.dropFirst() {
			s.excluded.add(planned.first())
			s.adrift = true
		}
		s.batch = append(s.batch, job{line: line, anchored: s.adrift})
		s.adrift = len(s.mu.planned) == 0 || s.mu.planned.first() != line
		if !s.adrift {
			s.mu.planned.dropFirst()
		}
	}
}

// Sending returns once the journal shows that the batch follows the position before in key.
func (s *Series) Sending(key string, before int64) error {
	var fields []string
	if len(s.excluded) > 0 {
		fields = append(fields, s.id+",x,"+s.excluded.String())
	}
	if len(s.dropped) > 0 {
		fields = append(fields, s.id+",k,"+s.dropped.String())
	}
	continues := key == s.key && before+1 == s.next
	for i, j := range s.batch {
		if startsAnew := i == 0 && !continues; startsAnew || j.anchored {
			fields = append(fields, fmt.Sprintf("%s,a,%s,%s,%d,%d", s.id, url.QueryEscape(s.target), url.QueryEscape(key), before+int64(i), j.line))
		}
	}
	s.key = key
	s.next = before + int64(len(s.batch)) + 1
	s.excluded, s.dropped = nil, nil
	if fields == nil {
		return nil
	}
	return s.log.sync(s.target, key, fields)
}

// Appended records that the server has appended job i of the batch, or else has dropped it for its id.
func (s *Series) Appended(i int, dropped bool) {
	s.batch[i].appended, s.batch[i].dropped = true, dropped
}
