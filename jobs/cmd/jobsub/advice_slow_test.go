package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
	"github.com/fdengine/fullduplex/pool"
)

func TestAdviceForASlowLinkFinishesTheRun(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ job, query string }{
		"read timeout": {`{"payload":"slow-job"}`, "read_timeout=400ms"},
		"max outage":   {`{"payload":"slow-job"}`, "read_timeout=1m"},
		"id":           {`{"id":"a","payload":"slow-job"}`, "read_timeout=400ms"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testserver.StartRedis(t, testserver.RedisOptions{})
			var delay atomic.Int64
			delay.Store(int64(time.Hour)) // so that the first run fails on any machine
			link := relay.Start(t, server.Addr(), relay.Options{OnLink: func(l *relay.Link) {
				l.SetFilter(relay.Requests, func(ctx context.Context, data []byte) []byte {
					if bytes.Contains(data, []byte("slow-job")) {
						select {
						case <-time.After(time.Duration(delay.Load())):
						case <-ctx.Done():
							return nil
						}
					}
					return data
				})
			}})
			args, to := resuming(t, tc.job+"\n"), "redis://"+link.Addr()+"?"
			var s summary
			var errs string
			testserver.EscalateFrom(t, time.Second, func(outage time.Duration) bool {
				s, errs = stepped(t, append(args, "--to", to+tc.query, "--max-outage", outage.String()))
				return s.Accepted > 0 // the target was opened in time
			})
			require.Equal(t, exitFailed, s.Exit, errs)
			advice := regexp.MustCompile(`set (\S+) in the Redis URL and pass (\S+) (\S+)`).FindStringSubmatch(errs)
			require.NotNil(t, advice, errs)

			delay.Store(int64(2500 * time.Millisecond))
			s, errs = stepped(t, append(args, "--to", to+advice[1], advice[2], advice[3]))
			require.Zero(t, s.Exit, errs)
			require.Equal(t, 1, jobCount(server))
		})
	}
}

func TestADeadServerIsNoSlowLink(t *testing.T) {
	t.Parallel()
	for name, jobs := range map[string]int{"one job": 1, "a batch in parts": 200} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			input := jsonLines(jobs/2) + `{"payload":"last-job"}` + "\n" + jsonLines(jobs/2)
			// If --max-outage expires during a dial or a round trip, the link does look slow.
			testserver.EscalateAfterPause(t, time.Second, func(outage time.Duration) bool {
				s, errs := stepped(t, append(resuming(t, input), "--to", "redis://"+diesAt(t, "last-job"), "--max-outage", outage.String(), "--window", "64"))
				t.Log(errs)
				require.LessOrEqual(t, s.Maybe, int64(jobs))
				return s.Maybe > 0 && !strings.Contains(errs, "link is slow")
			})
		})
	}
}

// diesAt returns the address of a Redis server that vanishes when a request contains text.
func diesAt(t *testing.T, text string) (addr string) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	link := relay.Start(t, server.Addr(), relay.Options{})
	link.OnLink(func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if bytes.Contains(data, []byte(text)) {
				link.Refuse()
				l.Cut()
				return nil
			}
			return data
		})
	})
	return link.Addr()
}

func TestOnlyASilentDialSuggestsASlowLink(t *testing.T) {
	for cause, want := range map[error]bool{
		pool.ErrDialTimeout:             true,
		syscall.ECONNREFUSED:            false,
		syscall.EHOSTUNREACH:            false,
		syscall.ENOENT:                  false,
		&net.DNSError{IsNotFound: true}: false,
	} {
		dial := &pool.DialError{Phase: pool.PhaseConnect, Err: cause}
		err := errors.Join(fdengine.ErrTimeout, fdengine.ErrMaybeExecuted, context.DeadlineExceeded, fdengine.ErrUnavailable, dial)
		require.Equal(t, want, timedOutInTransit(err), cause)
	}
}

func TestClosedConnectionsAreNoSlowLink(t *testing.T) {
	late := errors.Join(fdengine.ErrTimeout, fdengine.ErrMaybeExecuted)
	require.True(t, timedOutInTransit(late))
	for _, cause := range []error{io.EOF, syscall.ECONNRESET, syscall.EPIPE} {
		require.False(t, timedOutInTransit(errors.Join(late, cause)), cause)
	}
}

func TestAdviceAfterTheLongestTimeoutsShrinksTheWindow(t *testing.T) {
	var errs bytes.Buffer
	w := &work{std: std{err: &errs}}
	w.to = []string{"redis://127.0.0.1?read_timeout=120s&write_timeout=2m"}
	w.outage, w.window = 2*time.Minute, 4096
	a := submit.Account{Maybe: 1000, NotSent: 4000}
	w.adviseSlowLink(runResult{timeout: fdengine.ErrTimeout, account: a, accounts: []submit.Account{a}, parts: []target.Part{{Name: w.to[0]}}})
	require.Contains(t, errs.String(), "unless you pass --window 128\n")
}
