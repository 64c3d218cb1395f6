package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// contender is one client in one setting.
type contender struct {
	name    string
	open    func(addr string, c cell) (client, error)
	measure func(addr string) (result, error) // replaces open for a measurement that is not a loop of calls
	single  bool                              // the setting does not apply to explicit pipelines
}

const (
	ours  = "fullduplex"
	delay = 20 * time.Microsecond // the MaxFlushDelay that rueidis recommends under load
)

var (
	defaults = []string{"rueidis", "go-redis pool"}
	peers    = slices.Concat(defaults, []string{"rueidis 20us", "valkey-go 20us", "go-redis auto", "go-redis duplex"})
)

var contenders = []contender{
	{name: ours, open: callers(openFullduplex(nil))},
	{name: "fullduplex observer", open: callers(openFullduplex(new(counter)))},
	{name: "fullduplex replay", measure: measureReplay},
	{name: "rueidis", open: callers(openRueidis(0))},
	{name: "rueidis 20us", open: callers(openRueidis(delay))},
	{name: "valkey-go 20us", open: callers(openValkey(delay))},
	{name: "go-redis pool", open: callers(openGoRedis)},
	{name: "go-redis auto", open: callers(openAutoPipeline(false)), single: true},
	{name: "go-redis duplex", open: callers(openAutoPipeline(true)), single: true},
	{name: "fullduplex put", open: openPut},
	{name: "go-beanstalk", open: openGoBeanstalk},
	enqueuing(producer), enqueuing(producerWait), enqueuing(plainPush), enqueuing(rueidisPush), enqueuing(goRedisWait),
}

type setter func(ctx context.Context, key, value string) error

// store is a Redis client as programs call it: each call builds its commands.
type store struct {
	set      setter
	get      func(ctx context.Context, key string) (string, error)
	incr     func(ctx context.Context, key string) error
	pipeline func(n int) setter // of n SETs, for one goroutine
	close    func() error
}

// callers makes each goroutine alternate SET and GET on its own key, or send pipelines of SETs.
func callers(open func(string, cell) (store, error)) func(string, cell) (client, error) {
	return func(addr string, c cell) (client, error) {
		s, err := open(addr, c)
		value := c.value()
		return client{func(i int) func() error {
			key, set, stored := fmt.Sprint("user:session:", i), s.set, false
			if c.batch > 0 {
				set = s.pipeline(c.batch)
			}
			return func() error {
				ctx := context.Background()
				if c.deadline {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, time.Minute)
					defer cancel()
				}
				if stored = !stored; stored || c.batch > 0 {
					return set(ctx, key, value)
				}
				got, err := s.get(ctx, key)
				if err == nil && got != value {
					return wrongReply(got)
				}
				return err
			}
		}, s.close}, err
	}
}

// value is what a SET stores and a GET expects.
func (c cell) value() string { return strings.Repeat("v", c.size) }

func wrongReply(got string) error { return fmt.Errorf("wrong reply: %.40q", got) }
