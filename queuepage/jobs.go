package queuepage

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

const (
	// A page of jobs ends at the first of these limits.
	jobsPerPage  = 100
	listsPerPage = 20      // each is one state of one queue
	bytesPerPage = 2 << 20 // of fields and outputs

	listedOutput = 1 << 10 // the bytes at the end of an output that a list has
	maxSearched  = 200     // queues in which the page looks for an id
)

type jobPage struct {
	Jobs []setadmin.Job `json:"jobs"`
	Next string         `json:"next"` // an encoded place, or "" at the end
}

// place is a position in a list that runs through queues, and through states within each.
type place struct {
	queue  string
	state  redis.JobState
	cursor string
}

func (p place) encode() string {
	return setadmin.Escape(url.Values{"queue": {p.queue}, "state": {string(p.state)}, "cursor": {p.cursor}}.Encode())
}

// statesOf returns the states of one of the page's filters.
func statesOf(filter string) ([]redis.JobState, error) {
	switch state := redis.JobState(filter); {
	case filter == "":
		return setadmin.States, nil
	case filter == "failing":
		return []redis.JobState{redis.Retrying, redis.Dead}, nil
	case slices.Contains(setadmin.States, state):
		return []redis.JobState{state}, nil
	}
	return nil, unknownState(filter)
}

func unknownState(state string) error {
	return bad("the state is %.32q, want one of %s", state, setadmin.States)
}

func (c *call) list(ctx context.Context) (any, error) {
	states, err := statesOf(c.query.Get("state"))
	if err != nil {
		return nil, err
	}
	after, err := url.ParseQuery(c.query.Get("after"))
	if err != nil {
		return nil, badRequest{err}
	}
	from := place{after.Get("queue"), redis.JobState(after.Get("state")), after.Get("cursor")}

	if c.queue() == "" {
		if err := c.countAll(ctx, false); err != nil {
			return nil, err
		}
	}
	key := fmt.Sprintf("jobs %q %q %q", c.queue(), states, from)
	return share(ctx, c.reads, key, func(ctx context.Context) (jobPage, int, error) {
		return c.readPage(ctx, c.listsFrom(from, states))
	})
}

// listsFrom returns the places at which the lists of a page begin, and that of one more if there is one.
func (c *call) listsFrom(from place, states []redis.JobState) (lists []place) {
	queues := []string{c.queue()}
	if c.queue() == "" {
		queues = c.queuesWith(states)
	}

	first, _ := slices.BinarySearch(queues, from.queue)
	for _, queue := range queues[first:] {
		for i, state := range states {
			switch {
			case len(lists) > listsPerPage:
				return lists
			case queue == from.queue && state == from.state:
				lists = append(lists, from)
			case queue == from.queue && i < slices.Index(states, from.state):
			case c.queue() != "" || c.lastCount(queue).MayHave(state):
				lists = append(lists, place{queue: queue, state: state})
			}
		}
	}
	return lists
}

func (c *call) readPage(ctx context.Context, lists []place) (page jobPage, cost int, _ error) {
	page.Jobs = []setadmin.Job{}
	size := 0
	for i, at := range lists {
		if i == listsPerPage {
			page.Next = at.encode()
			break
		}

		cost += costOfCall
		for j, err := range c.worker.Queue(at.queue).JobsAfter(ctx, at.state, at.cursor) {
			if err != nil {
				return page, cost, err
			}
			if len(page.Jobs) == jobsPerPage || size > bytesPerPage {
				page.Next = at.encode()
				return page, cost, nil
			}

			listed := setadmin.Brief(at.queue, j)
			listed.Output = string(j.Result[max(0, len(j.Result)-listedOutput):])
			page.Jobs = append(page.Jobs, listed)
			at.cursor = j.Cursor
			size += sizeOf(j)
			cost += costOfListedJob + sizeOf(j)/bytesPerCommand
		}
	}
	return page, cost, nil
}

func sizeOf(j redis.JobInfo) int {
	size := len(j.Result)
	for _, value := range j.Fields {
		size += len(value)
	}
	return size
}

// job looks for an id in the queue that the call names, or else in all queues of a small set.
func (c *call) job(ctx context.Context) (any, error) {
	queues := []string{c.queue()}
	if c.queue() == "" {
		if err := c.countAll(ctx, false); err != nil {
			return nil, err
		}
		queues = c.queuesWith(nil)
	}
	if len(queues) > maxSearched {
		return nil, bad("enter the job's queue too, since the set has more than %d", maxSearched)
	}

	id := c.query.Get("id")
	return share(ctx, c.reads, fmt.Sprintf("job %q %q", c.queue(), id), func(ctx context.Context) (setadmin.Job, int, error) {
		j, err := setadmin.Find(ctx, c.worker, queues, id)
		j.Payload, j.Output = "", "" // the page decodes the exact ones
		return j, costOfCall*len(queues) + (len(j.PayloadBase64)+len(j.OutputBase64))/bytesPerCommand, err
	})
}
