package main

import (
	"context"
	"errors"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

// slowLinkTimeout is the advised value of each timeout, and the largest --max-outage that all targets
// accept. A part of 1 MiB crosses a link of 100 kbit/s in this time.
const slowLinkTimeout = redis.MaxProducerTimeout

// timedOutInTransit reports whether a job's error is a timeout that a slow link can cause: one on
// a live connection, or during a dial that got no answer.
func timedOutInTransit(err error) bool {
	if errors.Is(err, redis.ErrUnconfirmed) || errors.As(err, new(*redis.ServerError)) {
		return false
	}
	if dial, ok := errors.AsType[*pool.DialError](err); ok && !isSilent(dial) {
		return false
	}

	sent := fdengine.FateOf(err) == fdengine.MaybeExecuted
	late := errors.Is(err, fdengine.ErrTimeout) || errors.Is(err, pool.ErrDialTimeout)
	closedByPeer := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	unanswered := sent && late && !closedByPeer
	return unanswered || errors.Is(err, os.ErrDeadlineExceeded)
}

// isSilent reports whether a dial failed only because its time ran out.
func isSilent(dial *pool.DialError) bool {
	return errors.Is(dial, pool.ErrDialTimeout) || errors.Is(dial, context.DeadlineExceeded) || errors.Is(dial, os.ErrDeadlineExceeded)
}

// adviseSlowLink names the options that let jobs cross a slow link to Redis, if any timed out.
//
// Each part of a batch, of up to 1 MiB, must cross the link within read_timeout. At the default of
// 5 s that takes about 2 Mbit/s. A lower --window makes the parts smaller.
func (w *work) adviseSlowLink(e runResult) {
	unfinished := func(p part) bool { return p.onRedis() && p.Maybe+p.NotSent > 0 }
	if e.timeout == nil || !slices.ContainsFunc(e.perTarget(), unfinished) {
		return
	}
	const intro = "requests timed out; if the link is slow, the next run will fail too, unless you"
	if w.outage < slowLinkTimeout || slices.ContainsFunc(w.to, hasShortTimeout) {
		w.say("%s set read_timeout=%[2]gs&write_timeout=%[2]gs in the Redis URL and pass --max-outage %[2]gs", intro, slowLinkTimeout.Seconds())
	} else if inFlight := min(int64(w.window), e.account.Maybe+e.account.NotSent); inFlight > 1 {
		w.say("%s pass --window %d", intro, max(inFlight/32, 1))
	}
}

// hasShortTimeout reports whether spec is a Redis URL that lacks one of the advised timeouts.
func hasShortTimeout(spec string) bool {
	_, query, _ := strings.Cut(spec, "?")
	values, _ := url.ParseQuery(query) // the run has validated it
	short := func(name string) bool {
		d, _ := time.ParseDuration(values.Get(name))
		return d < slowLinkTimeout
	}
	return part{Name: spec}.onRedis() && slices.ContainsFunc([]string{"read_timeout", "write_timeout"}, short)
}
