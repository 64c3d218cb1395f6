package redis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/lane"
)

func TestProducerWritesWhatThePlainCommandsWould(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, o := range []Options{{}, {Protocol: 2, DB: 3}} {
		o.Addr = s.Addr()
		if onCluster(t) {
			o.DB = 0
		}
		s.Text("FLUSHALL")
		c := connect(t, o)
		list, err := NewListProducer(c, ProducerOptions{Key: "{a}list"})
		require.NoError(t, err)
		values := []any{"", "a b\r\n-\x00\xff", []byte("bytes"), []byte(nil), 7, 1.5, true, net.IPv4len, jobPadding, strings.Repeat("x", 2<<20)}
		for _, v := range values {
			require.NoError(t, list.Push(bg, v))
			do(t, c, NewCmd("RPUSH", "{a}plain", v))
		}
		got, err := c.LRange(bg, "{a}list", 0, -1)
		require.NoError(t, err)
		want, err := c.LRange(bg, "{a}plain", 0, -1)
		require.NoError(t, err)
		require.True(t, slices.Equal(want, got))

		stream, err := NewStreamProducer(c, ProducerOptions{Key: "stream", Trim: XTrimArgs{MaxLen: 2}})
		require.NoError(t, err)
		widest := slices.Repeat([]any{"f"}, lane.MaxWords)
		var ids []string
		for _, entry := range [][]any{widest, {"a", 1, "b", []byte("2")}, {map[string]int{"b": 2, "a": 1}}} {
			id, err := stream.Add(bg, entry...)
			require.NoError(t, err)
			ids = append(ids, id)
		}
		entries, err := c.XRange(bg, "stream", "-", "+")
		require.NoError(t, err)
		require.Len(t, entries, 2)
		for i, e := range entries {
			require.Equal(t, ids[i+1], e.ID)
			require.Equal(t, map[string]string{"a": "1", "b": "2"}, e.Fields)
		}

		require.NoError(t, errors.Join(second(list.Shutdown(bg)), second(stream.Shutdown(bg))))
		keys, err := c.DBSize(bg)
		require.NoError(t, err)
		require.EqualValues(t, 3, keys, "Shutdown deletes the lanes")
	}
}

func TestProducerRejectsInvalidOptions(t *testing.T) {
	c := connect(t, Options{Addr: "127.0.0.1:1"})
	for want, o := range map[string]ProducerOptions{
		"Replicas is -1":   {Replicas: -1},
		"ReplicaFsync":     {ReplicaFsync: true},
		"Lanes is 65":      {Lanes: 65},
		"StopOnFailure":    {StopOnFailure: true, Lanes: 2},
		"Lanes is -1":      {Lanes: -1},
		"QueueBytes is -1": {QueueBytes: -1},
		"Timeout is 3m":    {Timeout: 3 * time.Minute},
		"Timeout is -1s":   {Timeout: -time.Second},
		"exactly one":      {Trim: XTrimArgs{Approx: true}},
		"MaxLen is -1":     {Trim: XTrimArgs{MaxLen: -1}},
		"stream ID":        {Trim: XTrimArgs{MinID: "old"}},
		"Trim.Approx":      {Trim: XTrimArgs{MaxLen: 1, Limit: 1}},
		"RefMode":          {Trim: XTrimArgs{MaxLen: 1, Mode: "x"}},
		"only to lists":    {Left: true},
	} {
		o.Key = "k"
		require.ErrorContains(t, second(NewStreamProducer(c, o)), want)
	}
	require.ErrorContains(t, second(NewListProducer(c, ProducerOptions{})), "Key is empty")
	require.ErrorContains(t, second(NewListProducer(c, ProducerOptions{Key: "k", Trim: XTrimArgs{MaxLen: 1}})), "only to streams")
	require.ErrorContains(t, second(NewListProducer(nil, ProducerOptions{Key: "k"})), "nil")
	tiny := connect(t, Options{Addr: "127.0.0.1:1", Engine: fdengine.Options{MaxRequest: 100}})
	require.ErrorContains(t, second(NewListProducer(tiny, ProducerOptions{Key: "k"})), "MaxRequest")
}

func TestProducerRejectsOnlyTheInvalidJob(t *testing.T) {
	t.Parallel()
	const maxRequest = 8 << 10
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), fastForm, Options{Engine: fdengine.Options{MaxRequest: maxRequest}})
	list := &ListProducer{r.producer}
	stream, err := NewStreamProducer(r.client, ProducerOptions{Key: "jobs-stream"})
	require.NoError(t, err)
	held, release := r.holdNextBatch()
	var want []string
	for i, bad := range []struct {
		class error
		call  func() error
	}{
		{ErrInvalidArgument, func() error { return list.Push(bg, nil) }},
		{ErrInvalidArgument, func() error { return list.Push(bg, struct{}{}) }},
		{ErrInvalidArgument, func() error { return list.PushAsync(bg, "a", nil) }},
		{ErrInvalidArgument, func() error { return stream.AddAsync(bg, nil, "a", "b") }},
		{ErrInvalidArgument, func() error { return second(stream.Add(bg)) }},
		{ErrInvalidArgument, func() error { return second(stream.Add(bg, "a", 1, "b")) }},
		{ErrInvalidArgument, func() error { return second(stream.Add(bg, "a", time.Second)) }},
		{fdengine.ErrTooLarge, func() error { return list.Push(bg, make([]byte, maxRequest)) }},
		{fdengine.ErrTooLarge, func() error { return second(stream.Add(bg, slices.Repeat([]any{""}, lane.MaxWords+2)...)) }},
	} {
		want = append(want, fmt.Sprint(i)) // together, the valid jobs exceed MaxRequest
		require.NoError(t, r.async(want[i], func(error) {}))
		<-held
		err := bad.call()
		require.ErrorIs(t, err, bad.class, "case %d", i)
		requireFate(t, fdengine.NotSent, err)
	}
	release()
	require.NoError(t, second(r.Shutdown(bg)))
	require.Equal(t, want, r.stored())
}

func TestProducerNamesTheServersSizeLimit(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Args: []string{"--proto-max-bulk-len", "1mb"}})
	r := newProducerRig(t, s, fastForm, Options{})
	err := r.add(strings.Repeat("x", 2<<20))
	require.Regexp(t, "proto-max-bulk-len|invalid bulk length", err)
	require.NoError(t, r.add("a"))
	require.Equal(t, []string{"a"}, r.stored())
}

func TestProducerReportsCorrectFateOnCancel(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		held, release := r.holdNextBatch()
		results := map[string]chan error{}
		cancels := map[string]func(){}
		ids := map[string]*string{}
		for i, job := range []string{"sealed", "a", "b", "c", "d", "e"} {
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			result, id := make(chan error, 1), new(string)
			results[job] = result
			cancels[job] = cancel
			ids[job] = id
			go func() {
				var err error
				*id, err = r.push(ctx, job)
				result <- err
			}()
			<-held
			pollUntil(t, func() bool { return r.Stats().QueueJobs == i+1 })
		}
		for job, fate := range map[string]fdengine.Fate{"sealed": fdengine.MaybeExecuted, "a": fdengine.NotSent, "c": fdengine.NotSent} {
			cancels[job]()
			err := <-results[job]
			requireFate(t, fate, err)
			require.ErrorIs(t, err, context.Canceled)
		}
		release()
		for _, job := range []string{"b", "d", "e"} {
			require.NoError(t, <-results[job])
			if id := *ids[job]; r.form.stream {
				require.Contains(t, fmt.Sprint(r.do("XRANGE", "jobs", id, id)), " "+job+".")
			}
		}
		require.Equal(t, []string{"sealed", "b", "d", "e"}, r.stored())
		require.Equal(t, ProducerStats{Added: 4, Failed: 2, Batches: 2, LanesOpened: 1}, r.Stats())
	})
}

func TestProducerBoundsItsMemory(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), fastForm, Options{})
	const limit, jobs = 4 << 10, 300
	r.reopen(ProducerOptions{QueueBytes: limit})
	list := &ListProducer{r.producer}
	held, release := r.holdNextBatch()
	var want, order []string
	submitted := make(chan error, 1)
	go func() {
		var err error
		buf := make([]byte, 0, 2*limit)
		for i := 0; i < jobs && err == nil; i++ {
			job := fmt.Sprint(i)
			want, buf = append(want, job), append(append(buf[:0], job...), jobPadding[:100]...)
			if i == jobs/2 {
				buf = append(buf, strings.Repeat(".", limit)...) // this one job exceeds QueueBytes
			}
			err = list.PushAsync(bg, buf, func(error) { order = append(order, job) })
		}
		submitted <- err
	}()
	<-held
	pollUntil(t, func() bool { return r.Stats().QueueBytes > limit-200 })
	ctx, cancel := context.WithTimeout(bg, 20*time.Millisecond)
	defer cancel()
	err := list.Push(ctx, jobPadding)
	requireFate(t, fdengine.NotSent, err)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.LessOrEqual(t, r.client.Stats().Producers.QueueBytes, limit)
	require.Empty(t, submitted)
	release()
	require.NoError(t, <-submitted)
	require.NoError(t, second(r.Shutdown(bg)))
	require.Equal(t, want, order)
	require.Equal(t, want, r.stored())
}

func TestProducerSplitsABacklogIntoBatches(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, Options{})
	list := &ListProducer{r.producer}
	held, release := r.holdNextBatch()
	for range 1 + 2*lane.MaxJobs + 1 {
		require.NoError(t, list.PushAsync(bg, "x", func(error) {}))
		<-held
	}
	release()
	require.NoError(t, second(r.Shutdown(bg)))
	require.Equal(t, 2*lane.MaxJobs+2, r.server.Int("LLEN", "jobs"))
	require.EqualValues(t, 4, r.Stats().Batches)
}

func TestProducerSurvivesPanickingAndReentrantCallbacks(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, Options{})
	r.reopen(ProducerOptions{QueueBytes: 16 << 10})
	held, release := r.holdNextBatch()
	errs := make(chan error, 3)
	for i, done := range []func(){
		func() {},
		func() { panic("boom") },
		runtime.Goexit,
		func() { errs <- r.add("nested") },
		func() { errs <- r.add(strings.Repeat("x", 16<<10)) },
		func() { errs <- second(r.Shutdown(bg)) },
	} {
		require.NoError(t, r.async(fmt.Sprint(i), func(error) { done() }))
		<-held
	}
	release()
	require.NoError(t, <-errs)
	require.ErrorIs(t, <-errs, fdengine.ErrReentrant)
	require.ErrorIs(t, <-errs, fdengine.ErrReentrant)
	<-r.Done()
	require.Equal(t, []string{"0", "1", "2", "3", "4", "5", "nested"}, r.stored())
	require.EqualValues(t, 2, r.Stats().Panics)
}

// batchPanicker is a Tracer that calls fail at the start of each batch span, which runs on one of
// the producer's goroutines.
type batchPanicker struct{ fail func() }

func (p batchPanicker) StartCall(ctx context.Context, call CallInfo) (context.Context, func(CallResult)) {
	if call.Name == "PRODUCER BATCH" {
		p.fail()
	}
	return ctx, func(CallResult) {}
}

func TestProducerSurvivesAPanickingTracer(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, Options{})
	p := r.form.open(t, r.client.WithTracer(batchPanicker{func() { panic("boom") }}), ProducerOptions{})
	require.NoError(t, p.add("a"))
	p = r.form.open(t, r.client.WithTracer(batchPanicker{runtime.Goexit}), ProducerOptions{Lanes: 1})
	for range 2 {
		requireFate(t, fdengine.MaybeExecuted, p.add("b"))
	}
	require.EqualValues(t, 3, r.client.Stats().Producers.Panics)
}

func TestProducerReportsCorrectFatesOnClose(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	expired, cancel := context.WithCancel(bg)
	cancel()
	for name, end := range map[string]func(r *producerRig){
		"Close":        func(r *producerRig) { _ = r.Close() },
		"Client.Close": func(r *producerRig) { _ = r.client.Close() },
		"Shutdown": func(r *producerRig) {
			report, err := r.Shutdown(expired)
			require.ErrorIs(t, err, context.Canceled)
			require.Equal(t, fdengine.Report{NotSent: 1, MaybeExecuted: 1}, report)
		},
		"Client.Shutdown": func(r *producerRig) { require.ErrorIs(t, second(r.client.Shutdown(expired)), context.Canceled) },
	} {
		r := newProducerRig(t, s, fastForm, Options{})
		held, release := r.holdNextBatch()
		errs := make(chan error, 2)
		for _, job := range []string{"sealed", "queued"} {
			require.NoError(t, r.async(job, func(err error) { errs <- err }))
			<-held
		}
		end(r)
		<-r.Done()
		release()
		for _, fate := range []fdengine.Fate{fdengine.MaybeExecuted, fdengine.NotSent} {
			err := <-errs
			requireFate(t, fate, err)
			require.ErrorIs(t, err, fdengine.ErrClosed, name)
		}
		for _, err := range []error{r.add("late"), r.Check(bg)} {
			requireFate(t, fdengine.NotSent, err)
			require.ErrorIs(t, err, fdengine.ErrClosed, name)
		}
		require.NotContains(t, r.stored(), "queued")
	}
}

func TestClientShutdownDrainsProducers(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		idle := r.form.open(t, r.client, ProducerOptions{})
		held, release := r.holdNextBatch()
		errs := make(chan error, 3)
		for _, job := range []string{"a", "b"} {
			require.NoError(t, r.async(job, func(err error) { errs <- err }))
			<-held
		}
		go func() { errs <- second(r.client.Shutdown(bg)) }()
		pollUntil(t, r.sender.queue.Stopped)
		require.ErrorIs(t, idle.add("late"), fdengine.ErrClosed)
		release()
		require.NoError(t, errors.Join(<-errs, <-errs, <-errs))
		require.Equal(t, []string{"a", "b"}, r.stored())
		require.Empty(t, r.lanes())
	})
}

func TestProducerRidesOutAnOutage(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	var down atomic.Bool
	down.Store(true)
	c := connect(t, Options{
		Addr: s.Addr(), Engine: fdengine.Options{MaxOutage: time.Minute},
		DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if down.Load() {
				return nil, errors.New("no route")
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	})
	err := fastForm.open(t, c, ProducerOptions{FailFast: true}).add("fast")
	requireFate(t, fdengine.NotSent, err)
	require.ErrorIs(t, err, fdengine.ErrUnavailable)

	err = fastForm.open(t, c, ProducerOptions{Timeout: 20 * time.Millisecond}).add("timed out")
	requireFate(t, fdengine.NotSent, err)
	require.ErrorIs(t, err, fdengine.ErrTimeout)

	impatient := fastForm.open(t, c, ProducerOptions{})
	// Retry, because on a slow machine the context can expire before the call starts.
	pollUntil(t, func() bool {
		ctx, cancel := context.WithTimeout(bg, 20*time.Millisecond)
		defer cancel()
		_, err = impatient.push(ctx, "canceled")
		requireFate(t, fdengine.NotSent, err)
		return errors.Is(err, fdengine.ErrUnavailable)
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NoError(t, second(impatient.Shutdown(bg)), "nothing is left to wait for")

	result := make(chan error, 1)
	require.NoError(t, fastForm.open(t, c, ProducerOptions{}).async("patient", func(err error) { result <- err }))
	down.Store(false)
	require.NoError(t, <-result)
	require.Equal(t, []string{"patient"}, fastForm.stored(t, s))
}

// A batch that may have been appended is resent, even if the client's Gate, retry budget and
// FailFast would fail another command.
func TestProducerResendsInDoubtBatchDespiteClientLimits(t *testing.T) {
	t.Parallel()
	var vetoes atomic.Int32
	gate := func(context.Context, fdengine.Command) error {
		if vetoes.Add(-1) >= 0 {
			return fdengine.ErrNotSent
		}
		return nil
	}
	o := Options{Engine: fdengine.Options{Gate: gate, Budget: -1, Window: 1, Queue: 1}}
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), fastForm, o)
	r.reopen(ProducerOptions{FailFast: true})
	r.loseNextReply(func() { vetoes.Store(3) })
	require.NoError(t, r.add("a"))
	vetoes.Store(1)
	requireFate(t, fdengine.NotSent, r.add("b"))
	require.Equal(t, []string{"a"}, r.stored())
}

func TestProducerInvalidatesTheCache(t *testing.T) {
	topologyTest(t)
	master, _ := replicatedPair(t)
	c := connect(t, Options{Addr: master.Addr(), CacheBytes: 1 << 20})
	want := int64(0)
	for _, p := range []testProducer{fastForm.open(t, c, ProducerOptions{}), scriptForm.open(t, c, ProducerOptions{Replicas: 1})} {
		for range 20 {
			require.NoError(t, p.add("a"))
			want++
			n, err := Ask(bg, c.Cached(time.Minute), NewCmd("LLEN", "jobs"), (*Cmd).Int64)
			require.NoError(t, err)
			require.Equal(t, want, n)
		}
	}
}

func BenchmarkProducer(b *testing.B) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	c, err := New(Options{Addr: s.Addr()})
	require.NoError(b, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for _, load := range []struct {
		kind          string
		callers, size int
	}{{"list", 1, 256}, {"list", 64, 256}, {"list", 512, 256}, {"list", 512, 4096}, {"stream", 512, 256}, {"async", 1, 256}} {
		b.Run(fmt.Sprintf("%s/callers=%d/size=%d", load.kind, load.callers, load.size), func(b *testing.B) {
			list, err := NewListProducer(c, ProducerOptions{Key: "jobs"})
			require.NoError(b, err)
			stream, err := NewStreamProducer(c, ProducerOptions{Key: "jobs"})
			require.NoError(b, err)
			job := strings.Repeat("x", load.size)
			add := map[string]func() error{
				"list":   func() error { return list.Push(bg, job) },
				"stream": func() error { return second(stream.Add(bg, "payload", job)) },
				"async":  func() error { return list.PushAsync(bg, job, func(error) {}) },
			}[load.kind]
			s.Text("FLUSHALL")
			b.ReportAllocs()
			b.ResetTimer()
			var all sync.WaitGroup
			for caller := range load.callers {
				all.Go(func() {
					for i := caller; i < b.N; i += load.callers {
						if err := add(); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			all.Wait()
			require.NoError(b, errors.Join(second(list.Shutdown(bg)), second(stream.Shutdown(bg))))
			b.ReportMetric(float64(b.N)/float64(list.Stats().Batches+stream.Stats().Batches), "jobs/batch")
		})
	}
}

func TestClientShutdownLeavesAClosedProducerAlone(t *testing.T) {
	t.Parallel()
	r := newProducerRig(t, start(t, testserver.RedisOptions{}), scriptForm, Options{})
	require.NoError(t, r.add("job"))
	require.NoError(t, r.Close())
	<-r.Done()

	require.NoError(t, second(r.client.Shutdown(bg)))
	require.Len(t, r.lanes(), 1, "it is left to expire")
}

func TestClientCloseEndsAnIdleProducer(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		require.NoError(t, r.add("job"))
		r.awaitIdle()
		require.NoError(t, r.client.Close())
		select {
		case <-r.Done():
		default:
			t.Error("the producer is not done")
		}
	})
}

func TestEachBatchRenewsItsLane(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		require.NoError(t, r.add("first"))
		name := r.lanes()[0]
		r.do("EXPIRE", name, "100")

		require.NoError(t, r.add("second"))
		require.Greater(t, r.server.Int("TTL", name), 100)
	})
}

func TestAClosedProducerNamesItself(t *testing.T) {
	eachForm(t, func(t *testing.T, r *producerRig) {
		held, release := r.holdNextBatch()
		pending := make(chan error, 2)
		require.NoError(t, r.async("sent", func(err error) { pending <- err }))
		<-held
		require.NoError(t, r.async("queued", func(err error) { pending <- err }))
		require.NoError(t, r.Close())
		errs := []error{<-pending, <-pending, r.add("late"), r.Check(bg)}
		release()

		for _, err := range errs {
			require.ErrorIs(t, err, fdengine.ErrClosed)
			require.ErrorContains(t, err, "producer closed")
			require.NotContains(t, err.Error(), "engine closed")
		}
		requireFate(t, fdengine.MaybeExecuted, errs[0])
		requireFate(t, fdengine.NotSent, errs[2])
	})
}

func TestProducersTakeARawMessage(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c, raw := connect(t, Options{Addr: s.Addr()}), json.RawMessage(`{"a": 1}`)

	list, err := NewListProducer(c, ProducerOptions{Key: "list"})
	require.NoError(t, err)
	require.NoError(t, list.Push(bg, raw))
	require.Equal(t, string(raw), s.Text("LINDEX", "list", "0"))

	stream, err := NewStreamProducer(c, ProducerOptions{Key: "stream"})
	require.NoError(t, err)
	require.NoError(t, second(stream.Add(bg, "job", raw)))
	require.NoError(t, second(stream.Add(bg, struct {
		Job json.RawMessage `redis:"job"`
	}{raw})))
	entries, err := s.Do("XRANGE", "stream", "-", "+")
	require.NoError(t, err)
	require.Len(t, entries, 2)
	for _, entry := range entries.([]any) {
		require.Equal(t, []any{"job", string(raw)}, entry.([]any)[1])
	}
}
