package consumers

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// queue is a server that holds the jobs 1 to n.
type queue struct {
	ttr  time.Duration
	lost error // the ErrReservationLost of this queue's client package
	// open starts a consumer. reserve returns nil if there was no job. stop(true) simulates a crash
	// and may skip Close.
	open func(name string) (reserve func() (*job, error), stop func(crash bool))
	cut  func() // cuts all connections; a no-op for beanstalkd, where that would drop reservations
	has  func(n int) bool
}

type job struct {
	n                      int
	touch, release, finish func(context.Context) error
}

var bg = context.Background()

func stream(t *testing.T, jobs int) queue {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for n := 1; n <= jobs; n++ {
		s.Text("XADD", "jobs", strconv.Itoa(n), "n", strconv.Itoa(n))
	}
	p := relay.Start(t, s.Addr(), relay.Options{})
	q := queue{ttr: 600 * time.Millisecond, lost: redis.ErrReservationLost}
	q.cut = func() { p.Each((*relay.Link).Cut) }
	q.has = func(n int) bool { return s.Text("XRANGE", "jobs", strconv.Itoa(n), strconv.Itoa(n)) != "[]" }
	q.open = func(name string) (func() (*job, error), func(bool)) {
		client, err := redis.New(redis.Options{Addr: p.Addr()})
		require.NoError(t, err)
		c, err := redis.NewStreamConsumer(client, redis.StreamOptions{Stream: "jobs", Group: "g", Name: name, Batch: 4, TTR: q.ttr})
		require.NoError(t, err)
		reserve := func() (*job, error) {
			ctx, cancel := context.WithTimeout(bg, q.ttr/2)
			defer cancel()
			j, err := c.Reserve(ctx)
			if ctx.Err() != nil && err != nil {
				return nil, nil
			} else if err != nil {
				return nil, err
			}
			n, err := strconv.Atoi(j.Fields["n"])
			return &job{n, j.Touch, j.Release, j.Delete}, err
		}
		return reserve, func(crash bool) {
			if !crash {
				_ = c.Close() // may fail because of a connection cut
			}
			_ = client.Close()
			<-client.Done()
		}
	}
	return q
}

func tube(t *testing.T, jobs int) queue {
	s := testserver.StartBeanstalkd(t)
	witness := testserver.AskTubes(t, s.Addr())
	for range jobs {
		witness.Ask("put 0 0 1 1\r\nx") // ids count from 1
	}
	q := queue{ttr: time.Second, lost: beanstalkd.ErrReservationLost, cut: func() {}}
	q.has = func(n int) bool { return strings.HasPrefix(witness.Ask("peek %d", n), "FOUND") }
	// At equal priority the server prefers low ids, so failing jobs could starve released good ones.
	var releases atomic.Uint32
	q.open = func(string) (func() (*job, error), func(bool)) {
		o := beanstalkd.Options{Addr: s.Addr()}
		o.Engine.PingEvery, o.Engine.ReadTimeout = 50*time.Millisecond, -1
		c, err := beanstalkd.NewConsumer(o)
		require.NoError(t, err)
		reserve := func() (*job, error) {
			j, err := c.ReserveWithTimeout(bg, 0)
			if errors.Is(err, beanstalkd.ErrTimedOut) || errors.Is(err, beanstalkd.ErrDeadlineSoon) {
				time.Sleep(20 * time.Millisecond)
				return nil, nil
			} else if err != nil {
				return nil, err
			}
			release := func(ctx context.Context) error { return j.Release(ctx, releases.Add(1), time.Second) }
			return &job{int(j.ID), j.Touch, release, j.Delete}, nil
		}
		return reserve, func(bool) { _ = c.Close(); <-c.Done() }
	}
	return q
}
