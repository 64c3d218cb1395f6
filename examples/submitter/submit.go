package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

const maxLine = 1 << 20 // bytes, with the line ending

// totals counts the jobs by outcome. No line after lastLine was submitted.
type totals struct{ lastLine, added, unconfirmed, inDoubt, notSent, refused int }

// record counts the outcome of one job, and says what to do about a failure.
func (t *totals) record(err error) (advice string) {
	switch {
	case err == nil:
		t.added++
		return ""
	case errors.Is(err, redis.ErrUnconfirmed):
		t.unconfirmed++
		return "added, but a failover may lose it"
	case fdengine.FateOf(err) == fdengine.MaybeExecuted:
		t.inDoubt++
		return "in doubt, look for it before you submit it again"
	case fdengine.FateOf(err) == fdengine.NotSent:
		t.notSent++
		return "not sent, safe to submit again"
	default:
		t.refused++
		return "refused by the server"
	}
}

// submit streams the lines of in to the producer, and shuts it down. Once ctx is done or a job has
// failed, it reads no more, and waits up to drain for the jobs under way.
func submit(ctx context.Context, producer *redis.ListProducer, in io.Reader, out io.Writer, drain time.Duration) (t totals, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	err = eachLine(in, func(line int, job []byte) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		// PushAsync copies the job, and blocks only while the producer's queue is full. The
		// callbacks run one at a time, so the counts need no lock.
		err := producer.PushAsync(ctx, job, func(err error) {
			if advice := t.record(err); err != nil {
				fmt.Fprintf(out, "line %d: %s: %v\n", line, advice, err)
				stop(err)
			}
		})
		if err == nil {
			t.lastLine = line
		}
		return err
	})

	draining, abort := context.WithCancel(context.Background())
	defer abort()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(drain, abort) })()
	_, drainErr := producer.Shutdown(draining)
	<-producer.Done() // every job has its outcome, even if the drain was cut short
	return t, cmp.Or(context.Cause(ctx), err, drainErr)
}

// eachLine calls f for each line that is not empty, until f fails. Unlike bufio.Scanner, it does not
// pass on a line that a read error has cut short.
func eachLine(in io.Reader, f func(number int, line []byte) error) error {
	r := bufio.NewReaderSize(in, maxLine)
	for number := 1; ; number++ {
		line, err := r.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			return fmt.Errorf("line %d is longer than %d bytes", number, maxLine)
		case err != nil && err != io.EOF:
			return fmt.Errorf("line %d: %w", number, err)
		case number == 1:
			line = bytes.TrimPrefix(line, []byte("\ufeff")) // a byte order mark
		}
		line = bytes.TrimRight(line, "\r\n")
		if len(line) > 0 {
			if err := f(number, line); err != nil {
				return fmt.Errorf("line %d: %w", number, err)
			}
		}
		if err == io.EOF {
			return nil
		}
	}
}
