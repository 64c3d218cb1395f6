package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// numbers returns an input with a line for each number from first to last.
func numbers(first, last int) io.Reader {
	var text strings.Builder
	for i := first; i <= last; i++ {
		fmt.Fprintln(&text, i)
	}
	return strings.NewReader(text.String())
}

// action is an empty input that runs a function when it is read.
type action func()

func (a action) Read([]byte) (int, error) { a(); return 0, io.EOF }

// requireStored checks that the list holds each number from 1 to n once.
func requireStored(t *testing.T, server *testserver.Redis, n int) {
	const inSequence = `local all = redis.call("SORT", "jobs")
		for i, job in ipairs(all) do if job ~= tostring(i) then return -i end end
		return #all`
	require.Equal(t, n, server.Int("EVAL", inSequence, "0"))
}

func TestEachJobIsAddedOnceAcrossCuts(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	link := relay.Start(t, server.Addr(), relay.Options{})
	cut := action(func() { link.Each((*relay.Link).Cut) })
	in := io.MultiReader(numbers(1, 5000), cut, numbers(5001, 10000), cut, numbers(10001, 15000))
	var out strings.Builder
	require.NoError(t, run(t.Context(), "redis://"+link.Addr(), "jobs", in, &out))
	require.Equal(t, "through line 15000: 15000 added, 0 unconfirmed, 0 in doubt, 0 not sent, 0 refused\n", out.String())
	requireStored(t, server, 15000)
}

func TestInterruptDrainsAcceptedJobs(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	ctx, interrupt := context.WithCancel(t.Context())
	silent := interruptible(ctx, action(func() { <-t.Context().Done() }))
	in := io.MultiReader(numbers(1, 5000), strings.NewReader("half a li"), action(interrupt), silent)
	var out strings.Builder
	require.ErrorIs(t, run(ctx, "redis://"+server.Addr(), "jobs", in, &out), context.Canceled)
	require.Contains(t, out.String(), "through line 5000: 5000 added")
	requireStored(t, server, 5000)
}

func TestRefusedJobIsReported(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	in := io.MultiReader(action(func() { server.Text("SET", "jobs", "no list") }), numbers(1, 1))
	var out strings.Builder
	require.ErrorContains(t, run(t.Context(), "redis://"+server.Addr(), "jobs", in, &out), "WRONGTYPE")
	require.Regexp(t, "^line 1: refused.*\nthrough line 1: 0 added.* 1 refused\n$", out.String())
}

func TestExpiredDrainReportsFates(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	link, swallowed := relay.Start(t, server.Addr(), relay.Options{}), make(chan struct{}, 100)
	link.OnLink(func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
			if !strings.Contains(string(data), "swallow me") {
				return data
			}
			swallowed <- struct{}{}
			return nil
		})
	})
	client, err := redis.New(redis.Options{Addr: link.Addr()})
	require.NoError(t, err)
	defer client.Close()
	producer, err := redis.NewListProducer(client, redis.ProducerOptions{Key: "jobs", Lanes: 1})
	require.NoError(t, err)

	ctx, interrupt := context.WithCancel(t.Context())
	in := io.MultiReader(strings.NewReader("swallow me\n"), action(func() { <-swallowed }), numbers(2, 3), action(interrupt))
	got, err := submit(ctx, producer, in, io.Discard, 0)
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, totals{lastLine: 3, inDoubt: 1, notSent: 2}, got)
}

func TestEachLine(t *testing.T) {
	var got []string
	keep := func(number int, line []byte) error {
		got = append(got, fmt.Sprintf("%d:%s", number, line))
		return nil
	}
	require.NoError(t, eachLine(strings.NewReader("\ufeffa\r\n\r\nb"), keep))
	require.ErrorContains(t, eachLine(strings.NewReader(strings.Repeat("x", maxLine+1)), keep), "line 1 is longer")
	require.ErrorIs(t, eachLine(iotest.TimeoutReader(strings.NewReader("cut sh")), keep), iotest.ErrTimeout)
	require.Equal(t, []string{"1:a", "3:b"}, got)
}
