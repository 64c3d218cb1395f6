package queuepage

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

const (
	queuesPerPage = 25
	failingShown  = 8
)

// stats is what the page shows of a set's queues.
type stats struct {
	Set       string   `json:"set"`
	OtherSets []string `json:"other_sets"`
	MayAct    bool     `json:"may_act"`

	Counted      time.Time       `json:"counted"` // the last census
	Total        setadmin.Counts `json:"total"`
	QueueCount   int             `json:"queue_count"`
	FailingCount int             `json:"failing_count"`
	Uncounted    int             `json:"uncounted"`

	Page    int              `json:"page"` // from 0
	Pages   int              `json:"pages"`
	Queues  []setadmin.Queue `json:"queues"`
	Failing []setadmin.Queue `json:"failing"`
	Chosen  *setadmin.Queue  `json:"chosen,omitempty"` // the queue of the list of jobs
}

func (c *call) stats(ctx context.Context) (any, error) {
	order := setadmin.Orders[cmp.Or(c.query.Get("sort"), "backlog")]
	page, err := strconv.Atoi(cmp.Or(c.query.Get("page"), "0"))
	if order == nil || err != nil || page < 0 {
		return nil, bad("want sort=backlog, wait, failures or name, and a page from 0")
	}

	// This read comes first, because it fails soonest in an outage.
	setDefault, err := share(ctx, c.reads, "limits", func(ctx context.Context) (redis.Limits, int, error) {
		limits, err := c.worker.Limits(ctx)
		return limits, 1, err
	})
	if err != nil {
		return nil, err
	}

	// The question before a bulk action needs counts of this moment.
	exact := c.mayAct && c.query.Get("exact") == "true"
	if exact && c.queue() != "" {
		c.changed(ctx, c.queue())
	}
	if err := c.countAll(ctx, exact && c.queue() == ""); err != nil {
		return nil, err
	}

	var shown []string
	before := c.view(order, page, setDefault)
	for _, q := range slices.Concat(before.Queues, before.Failing) {
		shown = append(shown, q.Name)
	}
	for _, name := range []string{c.queue(), c.query.Get("search")} { // either may be newer than the census
		if checkQueue(name) == nil {
			shown = append(shown, name)
		}
	}
	slices.Sort(shown)
	if err := c.refresh(ctx, slices.Compact(shown)); err != nil {
		return nil, err
	}
	return c.view(order, page, setDefault), nil
}

// failingNow puts a queue that fails now before one with old dead jobs.
func failingNow(q setadmin.Count) int64 { return min(q.Retrying, 1<<30)<<32 + min(q.Dead, 1<<30) }

// view selects from the last counts.
func (c *call) view(order setadmin.Order, page int, setDefault redis.Limits) stats {
	describe := func(queues []setadmin.Count, limit int) []setadmin.Queue {
		described := make([]setadmin.Queue, min(len(queues), limit))
		for i := range described {
			described[i] = queues[i].Describe(setDefault)
		}
		return described
	}

	all, counted := c.snapshot()
	s := stats{Set: c.worker.Set, OtherSets: c.otherSets, MayAct: c.mayAct, Counted: counted, QueueCount: len(all)}
	search, chosen := strings.ToLower(c.query.Get("search")), c.queue()
	var failing, matching []setadmin.Count
	for _, q := range all {
		s.Total.Add(q.Counts())
		if q.Err != nil {
			s.Uncounted++
		}
		if q.Retrying+q.Dead > 0 {
			failing = append(failing, q)
		}
		if strings.Contains(strings.ToLower(q.Queue), search) {
			matching = append(matching, q)
		}
		if q.Queue == chosen {
			s.Chosen = new(q.Describe(setDefault))
		}
	}

	setadmin.Order(failingNow).Sort(failing)
	s.FailingCount = len(failing)
	s.Failing = describe(failing, failingShown)

	order.Sort(matching)
	s.Pages = max(1, (len(matching)+queuesPerPage-1)/queuesPerPage)
	s.Page = min(page, s.Pages-1)
	s.Queues = describe(matching[s.Page*queuesPerPage:], queuesPerPage)
	return s
}

// names returns the names of all queues, among which the page looks for one that resembles a typed name.
func (c *call) names(ctx context.Context) (any, error) {
	err := c.countAll(ctx, false)
	names := []string{}
	for _, name := range c.queuesWith(nil) {
		names = append(names, setadmin.Escape(name))
	}
	return map[string][]string{"names": names}, err
}
