package soak

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// The callers in this file are asynchronous: they receive each command's outcome through a
// Completion.

// outcome adapts a function to fdengine.Completion.
type outcome func(err error)

func (o outcome) Complete(_ fdengine.Command, err error) { o(err) }

// submit submits cmd. If Submit rejects it, submit calls done with that error.
func submit(to fdengine.Submitter, cmd fdengine.Command, done outcome) {
	if err := to.Submit(context.Background(), cmd, done); err != nil {
		done(err)
	}
}

// submitBursts submits bursts of commands to a Stream, and resets the Stream when it breaks. A replayable
// series uses RPUSH, because a list shows the order of all executions. Any other series uses XADD,
// which replies with an id.
func (l *load) submitBursts(s *series, rng *rand.Rand) {
	st := l.redis.Stream()
	defer func() { _ = st.Close() }()
	for l.running() {
		var wg sync.WaitGroup
		for range 1 + rng.IntN(60) {
			i, token := s.take()
			cmd := redis.RPush(s.name, token).WithClass(carry.Replay).WithBudget(s.most - 1)
			if s.most == 1 {
				cmd = redis.XAdd(s.name, "*", "t", token)
			}
			wg.Add(1)
			submit(st, cmd, func(err error) {
				defer wg.Done()
				if s.most == 1 {
					l.added(s, i, cmd, err)
				} else if s.note(i, "", err) == answered {
					l.done[redisSite].Add(1)
				}
			})
		}
		wg.Wait()
		if st.Flush(context.Background()) != nil {
			l.renew(st, s, s.taken())
		}
	}
}

// taken returns the number of commands that the series has issued so far.
func (s *series) taken() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.outcomes)
}

// submitEntries submits XADD commands asynchronously, with a random limit on the number in flight.
func (l *load) submitEntries(s *series, rng *rand.Rand) {
	room := make(chan struct{}, 64+rng.IntN(192))
	for l.running() {
		room <- struct{}{}
		i, token := s.take()
		cmd := redis.XAdd(s.name, "*", "t", token)
		submit(l.redis, cmd, func(err error) {
			l.added(s, i, cmd, err)
			<-room
		})
	}
	for range cap(room) {
		room <- struct{}{}
	}
}

// submitJobs submits beanstalkd jobs asynchronously, with a random limit on the number in flight.
func (l *load) submitJobs(s *series, rng *rand.Rand) {
	room := make(chan struct{}, 16+rng.IntN(48))
	for l.running() {
		room <- struct{}{}
		i, token := s.take()
		p := &beanstalkd.Put{Body: []byte(token), TTR: time.Hour}
		submit(l.tube, p, func(err error) {
			l.stored(s, i, p, err)
			<-room
		})
	}
	for range cap(room) {
		room <- struct{}{}
	}
}

// chain submits each command with TrySubmit from the completion of the previous one. It pauses
// briefly if the queue is full.
func (l *load) chain(s *series) {
	var next func(tell chan<- error)
	next = func(tell chan<- error) {
		i, token := s.take()
		cmd := redis.XAdd(s.name, "*", "t", token)
		err := l.redis.TrySubmit(cmd, outcome(func(err error) {
			l.added(s, i, cmd, err)
			if err != nil || !l.running() {
				tell <- err
				return
			}
			next(tell)
		}))
		if err != nil {
			l.added(s, i, cmd, err)
			tell <- err
		}
	}
	for l.running() {
		tell := make(chan error, 1)
		next(tell)
		if err := <-tell; errors.Is(err, fdengine.ErrQueueFull) {
			l.rest(time.Millisecond)
		}
	}
}
