package soak

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// The callers in this file are synchronous: each waits for a command's result before it sends the
// next.

// callContext returns the context for one call. One call in twelve gets a random timeout of up to 15
// ms.
func (l *load) callContext(rng *rand.Rand) (context.Context, context.CancelFunc) {
	if rng.IntN(12) > 0 {
		return context.Background(), func() {}
	}
	return context.WithTimeout(context.Background(), time.Duration(rng.IntN(15_000))*time.Microsecond)
}

// counter records the outcomes of one caller that sends INCR on its own key.
type counter struct {
	key       string
	ok, maybe int64
	last      int64 // highest value that INCR returned
	wrongs    []error
}

// judge compares the recorded outcomes with the counter's value on the server, and returns all
// violations.
func (c *counter) judge(value int64) []error {
	if value < c.ok || value > c.ok+c.maybe || value < c.last {
		return append(c.wrongs, fmt.Errorf("%s is %d: %d were answered, the last with %d, and %d may have run",
			c.key, value, c.ok, c.last, c.maybe))
	}
	return c.wrongs
}

func (l *load) count(c *counter, rng *rand.Rand) {
	for l.running() {
		ctx, cancel := l.callContext(rng)
		cmd := redis.Incr(c.key)
		err := l.redis.Do(ctx, cmd)
		cancel()
		switch w, wrong := classify(err); {
		case wrong != nil:
			c.wrongs = append(c.wrongs, wrong)
		case w == answered:
			c.ok++
			l.done[redisSite].Add(1)
			n, err := cmd.Int64()
			if err != nil || n <= c.last || n < c.ok || n > c.ok+c.maybe {
				c.wrongs = append(c.wrongs, fmt.Errorf("%s was answered %d, %v, after %d, with %d answered and %d that may have run",
					c.key, n, err, c.last, c.ok, c.maybe))
			}
			c.last = n
		case w == maybe:
			c.maybe++
		}
	}
}

// cell records the outcomes of one caller that sends SET on its own key. Each command writes its
// sequence number.
type cell struct {
	key      string
	outcomes []reportedOutcome
	wrongs   []error
}

// fits reports whether the key may hold value: that of the last acknowledged SET, or of a later SET
// that may have run.
func (c *cell) fits(value int) bool {
	for i := len(c.outcomes) - 1; i >= 0; i-- {
		if i == value && (c.outcomes[i] == maybe || c.outcomes[i] == answered) {
			return true
		}
		if c.outcomes[i] == answered {
			return false
		}
	}
	return value < 0
}

// judge compares the recorded outcomes with the key's value on the server, which is nil if the key
// does not exist.
func (c *cell) judge(value any) []error {
	n := -1
	if text, ok := value.(string); ok {
		var err error
		if n, err = strconv.Atoi(text); err != nil {
			return append(c.wrongs, err)
		}
	}
	if !c.fits(n) {
		return append(c.wrongs, fmt.Errorf("%s is %d after %d commands, of which the last were told %v",
			c.key, n, len(c.outcomes), c.outcomes[max(0, len(c.outcomes)-20):]))
	}
	return c.wrongs
}

// set writes values and reads each back.
func (l *load) set(c *cell, rng *rand.Rand) {
	for l.running() {
		ctx, cancel := l.callContext(rng)
		err := l.redis.Do(ctx, redis.Set(c.key, strconv.Itoa(len(c.outcomes))).AllowReplay())
		cancel()
		w, wrong := classify(err)
		c.outcomes = append(c.outcomes, w)
		if w == answered {
			l.done[redisSite].Add(1)
		}
		get := redis.Get(c.key)
		if err := l.redis.Do(context.Background(), get); err == nil {
			n := -1
			if text, err := get.Text(); err == nil {
				n, wrong = atoi(text, wrong)
			}
			if !c.fits(n) {
				c.wrongs = append(c.wrongs, fmt.Errorf("%s was read as %d after %d commands, of which the last were told %v",
					c.key, n, len(c.outcomes), c.outcomes[max(0, len(c.outcomes)-20):]))
			}
		}
		if wrong != nil {
			c.wrongs = append(c.wrongs, wrong)
		}
	}
}

func atoi(text string, wrong error) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return -2, err
	}
	return n, wrong
}

// echo sends ECHO with unique tokens and checks that each reply matches its request.
func (l *load) echo(name string, rng *rand.Rand) {
	for i := 0; l.running(); i++ {
		ctx, cancel := l.callContext(rng)
		token := fmt.Sprintf("%s-%d", name, i)
		cmd := redis.Echo(token)
		err := l.redis.Do(ctx, cmd)
		cancel()
		if _, wrong := classify(err); wrong != nil {
			l.wrong(wrong)
		}
		if err == nil {
			l.done[redisSite].Add(1)
			if got, err := cmd.Text(); err != nil || got != token {
				l.wrong(fmt.Errorf("the echo of %s was %q, %v", token, got, err))
			}
		}
	}
}

// add appends stream entries with XADD, which must run at most once.
func (l *load) add(s *series, rng *rand.Rand) {
	for l.running() {
		ctx, cancel := l.callContext(rng)
		i, token := s.take()
		cmd := redis.XAdd(s.name, "*", "t", token)
		err := l.redis.Do(ctx, cmd)
		cancel()
		l.added(s, i, cmd, err)
	}
}

// added records the outcome of an XADD.
func (l *load) added(s *series, i int, cmd *redis.Cmd, err error) {
	id := ""
	if err == nil {
		id, err = cmd.Text()
	}
	if s.note(i, id, err) == answered {
		l.done[redisSite].Add(1)
	}
}

// put stores beanstalkd jobs. They may be replayed if the series allows more than one execution.
func (l *load) put(s *series, rng *rand.Rand) {
	for l.running() {
		ctx, cancel := l.callContext(rng)
		i, token := s.take()
		p := &beanstalkd.Put{Body: []byte(token), TTR: time.Hour, Replay: s.most > 1, Budget: s.most - 1}
		_, err := l.tube.Put(ctx, p)
		cancel()
		l.stored(s, i, p, err)
	}
}

// stored records the outcome of a put.
func (l *load) stored(s *series, i int, p *beanstalkd.Put, err error) {
	id := ""
	if err == nil {
		id = strconv.FormatUint(p.ID, 10)
	}
	if s.note(i, id, err) == answered {
		l.done[tubeSite].Add(1)
	}
}

// addOnStream sends XADD commands on a Stream one at a time, some of them with a short timeout.
func (l *load) addOnStream(s *series, rng *rand.Rand) {
	st := l.redis.Stream()
	for l.running() {
		ctx, cancel := l.callContext(rng)
		i, token := s.take()
		cmd := redis.XAdd(s.name, "*", "t", token)
		err := st.Do(ctx, cmd)
		cancel()
		l.added(s, i, cmd, err)
		if err != nil && st.Flush(context.Background()) != nil {
			l.renew(st, s, i+1)
		}
	}
}

// renew resets a broken Stream, and records in s that command i is the first one after the reset.
func (l *load) renew(st *fdengine.Stream, s *series, i int) {
	if err := st.Reset(); err != nil {
		l.wrong(err)
	}
	s.epochs = append(s.epochs, i)
}
