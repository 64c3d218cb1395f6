package redis

import (
	"cmp"
	"context"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/worker"
)

// setJob implements worker.SetJob.
type setJob struct {
	queue      *setQueue
	entry      string
	deliveries int
	origin     worker.Origin
	size       int64
	withheld   bool // the reply has had no room for its fields

	// These are from its fields.
	id, task string
	identity string // see step.lua
	terms    worker.Terms
	words    []string // their names and values

	delivered   bool // it counts as such, unlike one that is not due
	countedLost atomic.Bool
	result      atomic.Pointer[string]
}

// errWorkerEndsJob is the error of the methods with which a handler would end its job behind the worker's back.
var errWorkerEndsJob = answeredWith(errors.New("redis: a QueueWorker ends a job by what its handler returns"))

// readJob decodes a job of a step's reply; see deliver in claim.lua.
func (q *setQueue) readJob(r *resp.Reader) (*setJob, error) {
	n, noArray := r.Array()
	entry, noEntry := r.Text()
	words, noFields := readTexts(r)
	j := &setJob{queue: q, entry: entry, deliveries: 1, origin: worker.Unread}
	j.setFields(words)
	err := cmp.Or(noArray, noEntry, noFields)

	if n > 2 {
		deliveries, noDeliveries := r.Int()
		origin, noOrigin := r.Text()
		j.deliveries = int(deliveries)
		j.origin = worker.Origin(max(slices.Index(originWords[:], origin), 0))
		err = cmp.Or(err, noDeliveries, noOrigin)
	}
	if n > 4 {
		size, noSize := r.Int()
		identity, noIdentity := r.Text()
		j.withheld = true
		j.size, j.identity = size, identity
		err = cmp.Or(err, noSize, noIdentity)
	}
	return j, err
}

// fieldsOf returns the fields for names and values. Of a repeated name the first value counts, as in the scripts.
func fieldsOf(words []string) map[string]string {
	fields := make(map[string]string, len(words)/2)
	for i := len(words) - 2; i >= 0; i -= 2 {
		fields[words[i]] = words[i+1]
	}
	return fields
}

// valueOf is like a lookup in the result of fieldsOf.
func valueOf(words []string, name string) (_ string, found bool) {
	for i := 0; i+1 < len(words); i += 2 {
		if words[i] == name {
			return words[i+1], true
		}
	}
	return "", false
}

func (j *setJob) setFields(words []string) {
	const framing = 16 // as in queue.lua
	j.size = 0
	for _, word := range words {
		j.size += int64(len(word)) + framing
	}

	j.words = words
	j.task, _ = valueOf(words, queueset.Task)
	j.id, _ = valueOf(words, queueset.ID)
	j.identity = j.id
	if j.id == "" { // it was added by a plain XADD
		digest := sha1.Sum([]byte(strings.Join(words, " ")))
		j.id = j.entry
		j.identity = hex.EncodeToString(digest[:])
	}

	var err error
	if j.terms, err = termsOf(words); err != nil {
		j.terms.Fault = finalError{fmt.Errorf("not run: %w", err)}
	}
}

// finalError matches ErrDoNotRetry, without adding to its text.
type finalError struct{ err error }

func (e finalError) Error() string      { return e.err.Error() }
func (finalError) Is(target error) bool { return target == ErrDoNotRetry }

// maxDue is the last due time, in the year 9999.
const maxDue = 253402300799999

// termsOf returns what the fields of a job state about its runs.
func termsOf(words []string) (worker.Terms, error) {
	var faults []error
	number := func(field string, most float64, what string) float64 {
		text, stated := valueOf(words, field)
		if !stated {
			return 0
		}
		n, err := strconv.ParseFloat(text, 64)
		if inRange := n >= 0 && n <= most; err != nil || !inRange {
			faults = append(faults, fmt.Errorf("the field %s is %.60q, it must be %s", field, text, what))
			return 0
		}
		return math.Ceil(n)
	}

	var terms worker.Terms
	if due := number(queueset.Due, maxDue, "a Unix time in milliseconds"); due > 0 {
		terms.Due = time.UnixMilli(int64(due))
	}
	const longest = float64(math.MaxInt64 / time.Millisecond)
	terms.Timeout = time.Duration(min(number(queueset.Timeout, math.MaxFloat64, "a number of milliseconds"), longest)) * time.Millisecond
	terms.Tries = int(min(number(queueset.Tries, math.MaxFloat64, "a number of tries"), math.MaxInt32))
	return terms, errors.Join(faults...)
}

// arrive completes and counts a job that a step has taken.
func (j *setJob) arrive(ctx context.Context) {
	q := j.queue
	if j.withheld {
		if err := j.fetch(ctx); err != nil {
			j.terms.Fault = err
		}
	}
	if j.terms.Fault == nil {
		q.largest = max(q.largest, j.size)
	}

	j.delivered = j.terms.Due.IsZero() || !time.Now().Before(j.terms.Due)
	if j.delivered {
		j.countDelivery()
	}
}

func (j *setJob) countDelivery() {
	j.queue.count(jobDelivered)
	if j.deliveries > 1 {
		j.queue.count(jobRedelivered)
	}
}

// maxFetchCuts is how many connections the fetch of a job must lose to count as their cause.
const maxFetchCuts = 3

// fetch reads the fields of a job by themselves, so that one which is too large fails alone. Any other failure
// postpones the job.
func (j *setJob) fetch(ctx context.Context) error {
	c := j.queue.client
	if most := c.sharedCore().maxReply(); j.size+int64(len(j.entry))+64 > most {
		return fmt.Errorf("not run: the job has about %d bytes, and the worker's Engine.MaxReply is %d; raise that", j.size, most)
	}

	for cuts := 1; ; cuts++ {
		cmd := XRange(j.queue.stream, j.entry, j.entry).WithBudget(-1)
		err := c.Do(WithPrimary(ctx), cmd)
		cut := ctx.Err() == nil && (fdengine.FateOf(err) == carry.MaybeExecuted || errors.Is(err, fdengine.ErrBudget) || isUncertain(err))
		switch {
		case err == nil:
			return j.takeFetched(cmd)
		case cut && cuts < maxFetchCuts:
		case cut || errors.Is(err, fdengine.ErrTooLarge):
			return fmt.Errorf("not run: fetching its %d bytes keeps failing; raise the server's client-output-buffer-limit: %w", j.size, err)
		default:
			return Snooze(0)
		}
	}
}

func (j *setJob) takeFetched(cmd *Cmd) error {
	entries, err := SliceOf(cmd, func(r *resp.Reader) ([]string, error) {
		_, noArray := r.Array()
		noID := r.Skip()
		words, noFields := readTexts(r)
		return words, errors.Join(noArray, noID, noFields)
	})
	if err != nil || len(entries) == 0 { // it was canceled
		return Snooze(0)
	}

	identity := j.identity
	j.setFields(entries[0])
	if j.identity != identity { // the server has failed over
		j.identity = identity
		return Snooze(0)
	}
	return nil
}

func (j *setJob) ID() string            { return j.id }
func (j *setJob) Entry() string         { return j.entry }
func (j *setJob) Key() string           { return j.entry + " " + j.queue.stream }
func (j *setJob) Deliveries() int       { return j.deliveries }
func (j *setJob) Origin() worker.Origin { return j.origin }
func (j *setJob) Terms() worker.Terms   { return j.terms }

func (j *setJob) Handle(ctx context.Context) error {
	job := &Job{StreamEntry: StreamEntry{ID: j.id, Fields: fieldsOf(j.words)}, Queue: j.queue.name, Deliveries: j.deliveries, ofSet: j}
	if !j.delivered { // it has become due since its take
		j.countDelivery()
	}
	return j.queue.worker.options.Handle(ctx, job)
}

var touchJob = NewScript(queueset.Lua("queue", "write", "touch")).AllowReplay()

func (j *setJob) Touch(ctx context.Context) error {
	q := j.queue
	cmd, err := q.client.doOwn(ctx, ownCall{script: touchJob, keys: []string{q.stream}, args: []string{q.worker.consumer, j.entry, decimal(j.deliveries)}})
	if err != nil {
		return err
	}
	if held, err := cmd.Bool(); held || err != nil {
		return err
	}
	return j.lost()
}

// lost counts the loss of the job's reservation, and returns its error.
func (j *setJob) lost() error {
	if !j.countedLost.Swap(true) {
		j.queue.count(reservationLost)
	}
	return lostUnless(false, nil)
}

// countEnding counts an outcome that is stored.
func (j *setJob) countEnding(ending worker.Ending) {
	switch {
	case ending == worker.Succeeded:
		j.queue.count(jobDeleted)
	case ending == worker.GivenUp:
		j.queue.count(jobDeleted)
		j.queue.count(jobDead)
	case j.delivered || ending == worker.Retried:
		j.queue.count(jobReleased)
	}
}

// SetResult sets what [Queue.Job] returns as the job's result, if the job succeeds and its worker has
// [QueueWorker.Keep]. It copies result. One above 1 MiB, or a quarter of Engine.MaxRequest, is refused with
// [ErrInvalidArgument].
func (j *Job) SetResult(result []byte) error {
	if j.c != nil {
		return invalid("only the job of a QueueWorker has a result")
	}
	if j.ofSet == nil || j.ofSet.queue.worker.options.Keep == 0 {
		return nil
	}

	q := j.ofSet.queue
	if most := q.client.sharedCore().requestBudget(); int64(len(result)) > most {
		err := invalid("the result has %d bytes, it may have %d: store it elsewhere, and set a reference", len(result), most)
		q.Log(slog.LevelError, "a job's result is not kept", "id", j.ofSet.id, "reason", err)
		return err
	}
	j.ofSet.result.Store(new(string(result)))
	return nil
}

func (j *setJob) keptResult() string {
	if result := j.result.Load(); result != nil {
		return *result
	}
	return ""
}
