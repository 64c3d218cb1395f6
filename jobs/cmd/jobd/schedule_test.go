package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestSchedulerCoversEachMinuteOnceDespiteClockJumps(t *testing.T) {
	for name, tc := range map[string]struct {
		clock   []time.Duration // successive clock readings, in minutes
		want    string
		periods int
	}{
		"steady":             {[]time.Duration{0, 0, 1, 2}, "(-1,1](1,2](2,3]", 1},
		"pause":              {[]time.Duration{0, 60}, "(-1,1](1,61]", 1},
		"back":               {[]time.Duration{0, 60, 10, 11, 60, 61}, "(-1,1](1,61](61,62]", 1},
		"back past start":    {[]time.Duration{0, -3, -1, 1}, "(-1,1](-4,-2](-2,-1](1,2]", 1},
		"far back, return":   {[]time.Duration{0, -9000, 1}, "(-1,1](-9001,-8999](1,2]", 2},
		"far ahead, return":  {[]time.Duration{0, 9000, 5, 6}, "(-1,1](7560,9001](1,6](6,7]", 2},
		"reaching that time": {[]time.Duration{0, 1445, 3, 5, 1446}, "(-1,1](5,1446](1,4](4,5](1446,1447]", 1},
	} {
		var c coverage
		origin, got := time.Now(), ""
		for _, minutes := range tc.clock {
			submit, _ := c.advance(origin.Add(minutes * time.Minute))
			for _, p := range submit {
				require.NotContains(t, p.to.String(), "m=", "no monotonic reading")
				got += fmt.Sprintf("(%v,%v]", p.from.Sub(origin).Minutes(), p.to.Sub(origin).Minutes())
			}
		}
		require.Equal(t, tc.want, got, name)
		require.Len(t, c, tc.periods, name)
	}
}

func newTestScheduler(t *testing.T, c *jobs.Client, crontab string) (s *scheduler, out, errs *strings.Builder) {
	entries, err := readCrontab(strings.NewReader("CRON_TZ=UTC\n" + crontab))
	require.NoError(t, err)
	out, errs = new(strings.Builder), new(strings.Builder)
	return &scheduler{std: std{out, errs}, client: c, entries: entries}, out, errs
}

func TestASchedulerCatchesUpOneDayAndReportsTheRest(t *testing.T) {
	t.Parallel()
	s, out, errs := newTestScheduler(t, startNodes(t, 1, 100*time.Millisecond).connect(), "3-59/5 * * * * q\x1b[2J")
	now := time.Now().Truncate(time.Hour).Add(30 * time.Minute)
	require.NoError(t, s.submitDue(t.Context(), now))
	require.NoError(t, s.submitDue(t.Context(), now.AddDate(1, 0, 0)))
	require.Equal(t, 24*12, strings.Count(out.String(), ` in q\x1b[2J`+"\n")) // more than runsInFlight
	require.Contains(t, errs.String(), "more than 24 hours")
}

// Another scheduler may have submitted such a run, and the server may have forgotten its ID.
func TestPausedSchedulerSkipsRunsOutsideDeduplicationWindow(t *testing.T) {
	paused := time.Date(2020, 1, 1, 0, 30, 0, 0, time.UTC)
	c, err := jobs.New(jobs.Options{Addrs: []string{forgetfulServer(t, paused.Add(89*time.Minute))}})
	require.NoError(t, err)
	defer c.Close()
	s, out, errs := newTestScheduler(t, c, "@hourly q")
	require.NoError(t, s.submitDue(t.Context(), paused))
	require.NoError(t, s.submitDue(t.Context(), paused.Add(3*time.Hour)))
	require.Regexp(t, `^cron-20200101T0300Z-\w+ is due at 03:00:00 in q\n$`, out.String())
	require.Regexp(t, `^jobd: cron-20200101T0100Z-\w+: skipped.*\njobd: cron-20200101T0200Z-\w+: skipped.*\n$`, errs.String())
}

// forgetfulServer starts a server that answers EXPIRED to submissions first sent at or before
// horizon. A real node would forget an ID only after wire.Keep.
func forgetfulServer(t *testing.T, horizon time.Time) (addr string) {
	return scriptedServer(t, func(q wire.Submit) string {
		if q.Since.After(horizon) {
			return ":1\r\n"
		}
		return "-EXPIRED\r\n"
	})
}

// scriptedServer starts a fake leader that stores no jobs and answers each SUBMIT with the result
// of submit.
func scriptedServer(t *testing.T, submit func(wire.Submit) string) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		wg.Wait()
	})
	answer := func(q wire.Request) string {
		switch q := q.(type) {
		case wire.Hello:
			return "*2\r\n$1\r\nn\r\n$1\r\n1\r\n"
		case wire.Submit:
			return submit(q)
		case wire.Get:
			return string(wire.AppendJob(nil, nil))
		case wire.Cancel:
			return "+OK\r\n"
		}
		return "+PONG\r\n"
	}
	serve := func(conn net.Conn) {
		defer conn.Close()
		var frame []byte
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			frame = fmt.Appendf(frame, "%s\r\n", lines.Bytes())
			if q, err := wire.ReadRequest(frame); err == nil { // an error means that the request is still incomplete
				fmt.Fprint(conn, answer(q))
				frame = nil
			}
		}
	}
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { serve(conn) })
		}
	})
	return l.Addr().String()
}

// A scheduler waits for a leader beyond the time at which other clients give up.
func TestASchedulerOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	n := testnode.Start(t, server.Options{})
	witness := testnode.Connect(t, jobs.Options{Addrs: []string{n.Addr()}, MaxOutage: time.Minute})
	link := relay.Start(t, n.Addr(), relay.Options{})
	var dials atomic.Int64
	link.OnLink(func(l *relay.Link) {
		if dials.Add(1) <= 5 {
			l.Cut()
		}
	})

	s, _, _ := newTestScheduler(t, nil, "* * * * * q")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- schedule(ctx, jobs.Options{Addrs: []string{link.Addr()}, MaxOutage: time.Millisecond}, s.entries, s.std)
	}()
	await(t, "the scheduler has submitted a run, or ended", func() bool {
		for _, err := range witness.All(t.Context(), wire.List{Queue: "q"}) {
			return err == nil
		}
		return len(ended) > 0
	})
	stop()
	require.NoError(t, <-ended)
}
