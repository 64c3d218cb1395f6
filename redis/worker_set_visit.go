package redis

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// This file lists and changes the jobs of a queue, in pages. visit.lua and the parts around it are the server's side.

// jobsPerPage is the most jobs that one call examines. It takes the server a few milliseconds.
const jobsPerPage = 100

// jobAction is what a visit does with each job that it selects.
type jobAction struct {
	name, doing   string // in actions.lua, and in an error
	byID, walking func() queueScript
	announces     bool // a job may start because of it
}

func newJobAction(name, doing string, traits scriptTraits, first ...string) *jobAction {
	script := func(source ...string) func() queueScript {
		return sync.OnceValue(func() queueScript {
			common := []string{"cursor", "due", "parked", "locate", "rank", "describe", "actions", "visit"}
			return newQueueScript(traits, slices.Concat(first, common, source, []string{"visited"})...)
		})
	}
	return &jobAction{name: name, doing: doing, byID: script("byid"), walking: script("walk"), announces: traits&createsKeys != 0}
}

// A requeue has no harmless write first, so a full server refuses it.
var (
	listJobs     = newJobAction("list", "reading jobs in", replayable)
	cancelOneJob = newJobAction("cancel", "canceling a job in", 0, "write")
	cancelJobs   = newJobAction("cancel", "removing jobs from", replayable, "write")
	moveJobs     = newJobAction("move", "rescheduling jobs in", replayable|createsKeys, "write")
	requeueJobs  = newJobAction("requeue", "requeuing jobs in", replayable|createsKeys)
)

// jobVisit is an action on the jobs that have one of some states, and a task unless that is empty.
type jobVisit struct {
	action   *jobAction
	argument string
	states   []JobState
	task     string
	yield    func(JobInfo) bool // for listJobs
}

// visited is what visited.lua returns.
type visited struct {
	matched        int
	onward, bounds string
	freed          bool // a running job was canceled, which makes room under a limit
}

// visitPage runs a script once, and yields the jobs that it lists.
func (q Queue) visitPage(ctx context.Context, v jobVisit, script queueScript, source ...string) (visited, error) {
	if q.fault != nil {
		return visited{}, q.fault
	}

	states := string(v.states[0])
	for _, state := range v.states[1:] {
		states += " " + string(state)
	}
	args := []string{v.action.name, v.argument, states, v.task, decimal(jobsPerPage), decimal(q.client.sharedCore().replyBudget(1))}
	cmd, err := q.operate(ctx, v.action.doing, script, append(args, source...)...)
	if err != nil {
		return visited{}, err
	}

	r, noReply := cmd.Reader()
	_, noArray := r.Array()
	matched, noCount := r.Int()
	onward, noOnward := r.Text()
	bounds, noBounds := r.Text()
	freed, noFreed := r.Int()
	jobs, noJobs := sliceOf(&r, (*resp.Reader).Array, readJobInfo)
	if err := errors.Join(noReply, noArray, noCount, noOnward, noBounds, noFreed, noJobs); err != nil {
		return visited{}, fmt.Errorf("%w: %w", errIncompleteReply, err)
	}

	for _, j := range jobs {
		if !v.yield(j) {
			return visited{}, errLoopEnded
		}
	}
	return visited{matched: int(matched), onward: onward, bounds: bounds, freed: freed > 0}, nil
}

func readJobInfo(r *resp.Reader) (JobInfo, error) {
	_, noArray := r.Array()
	about, noFacts := readTexts(r)
	fields, noFields := readTexts(r)
	if err := errors.Join(noArray, noFacts, noFields); err != nil || len(about) != 8 {
		return JobInfo{}, errors.Join(errIncompleteReply, err)
	}

	j := JobInfo{
		ID: about[0], State: JobState(about[1]), Tries: int(min(wholeOf(about[2]), math.MaxInt32)), Time: time.UnixMilli(wholeOf(about[3])),
		Error: about[4], Worker: about[5], Fields: fieldsOf(fields),
	}
	if isRandomName(j.Worker) {
		j.Worker = j.Worker[:len(j.Worker)-randomSuffixLength-1]
	}
	if about[6] != "" {
		j.Result = []byte(about[6])
	}
	j.Cursor = jobCursor(j.State, about[7])
	return j, nil
}

// isScore reports whether a sorted set can have that score.
func isScore(text string) bool {
	score, err := strconv.ParseFloat(text, 64)
	return err == nil && !math.IsNaN(score) && !strings.ContainsAny(text, "xX")
}

// visitAll visits pages until page reports the last. It returns the number of jobs that have matched.
func (q Queue) visitAll(ctx context.Context, v jobVisit, page func() (_ visited, last bool, _ error)) (total int, _ error) {
	changed := 0
	defer func() { q.announceAny(ctx, changed) }()
	for {
		reply, last, err := page()
		total += reply.matched
		if v.action.announces || reply.freed {
			changed += reply.matched
		}
		if last || err != nil {
			return total, err
		}
	}
}

// visitIDs visits the jobs with those ids.
func (q Queue) visitIDs(ctx context.Context, v jobVisit, ids ...string) (int, error) {
	if len(ids) == 0 {
		return 0, q.fault
	}
	return q.visitAll(ctx, v, func() (visited, bool, error) {
		reply, err := q.visitPage(ctx, v, v.action.byID(), ids[:min(len(ids), jobsPerPage)]...)
		ids = ids[min(max(int(wholeOf(reply.onward)), 1), len(ids)):]
		return reply, len(ids) == 0, err
	})
}

// walk visits the jobs of one state, after a place or from the start.
func (q Queue) walk(ctx context.Context, v jobVisit, place string) (int, error) {
	reply := visited{onward: place}
	return q.visitAll(ctx, v, func() (_ visited, _ bool, err error) {
		reply, err = q.visitPage(ctx, v, v.action.walking(), reply.onward, reply.bounds)
		return reply, reply.onward == "", err
	})
}
