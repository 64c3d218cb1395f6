package target

import (
	"context"
	"regexp"
	"strconv"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Verify reads t back into l. Unlike ReadBack it also accounts for the jobs that have ended in
// jobd, which drops their payloads and later their records.
//
// On jobd and beanstalkd it reads every job since the first run, as a resume does, so allow time
// for it on a busy server. On beanstalkd, a run that reads back also puts and deletes a job in the
// tube jobsub-mark.
//
// Jobs that jobd may have deleted are reported as unchecked ("expired" in jobsub's JSON). To avoid
// that, verify within 15 minutes of the first run's start.
func Verify(ctx context.Context, t Target, l *submit.Ledger) error {
	switch t := t.(type) {
	case *controller:
		return t.verify(ctx, l)
	case *spread:
		for _, part := range t.ts {
			if err := Verify(ctx, part, l); err != nil {
				return err
			}
		}
		return nil
	}
	return t.ReadBack(ctx, l.Found)
}

func (t *controller) verify(ctx context.Context, l *submit.Ledger) error {
	expired, err := t.list(ctx, func(j *wire.Record) {
		line, generated := t.lineOf(j.ID)
		switch dropped := j.State.HasEnded() && len(j.Payload) == 0; {
		case dropped && generated:
			l.FoundEnded(submit.Job{Line: line})
		case dropped:
			l.FoundEnded(submit.Job{ID: []byte(j.ID)})
		case generated:
			l.Found(nil, nil, j.Payload)
		default:
			l.Found([]byte(j.ID), []byte(j.Queue), j.Payload)
		}
	})
	l.Expired(expired)
	return err
}

var generatedID = regexp.MustCompile(`^([A-Z2-7]{26,}-)([0-9]+)$`) // read-only

// lineOf returns the input line encoded in an id that this run, or a run that it resumes,
// generated. If the state file recorded no id prefix, it accepts a generated id with any prefix.
func (t *controller) lineOf(id string) (line int64, ok bool) {
	m := generatedID.FindStringSubmatch(id)
	if m == nil || m[1] != t.run && !t.began.IsZero() {
		return 0, false
	}
	line, err := strconv.ParseInt(m[2], 10, 64)
	return line, err == nil
}
