package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// jetStream is a replicated work queue with jobd's guarantees: synced writes, deduplication by id,
// and confirmed completions.
type jetStream struct {
	bin           string
	addrs, routes []string
	conn          *nats.Conn
	client        jetstream.JetStream
	created       bool
}

const natsConfig = `server_name: n%d
listen: %q
jetstream {store_dir: %q, sync_interval: always}
cluster {name: bench, listen: %q, routes: ["nats://%s"]}
`

func (s *jetStream) nodeCommand(i int, dir string) ([]string, error) {
	config := fmt.Appendf(nil, natsConfig, i, s.addrs[i], dir, s.routes[i], strings.Join(s.routes, `", "nats://`))
	return []string{filepath.Join(s.bin, "nats-server"), "-c", dir + ".conf"}, os.WriteFile(dir+".conf", config, 0o600)
}

func (s *jetStream) connect(ctx context.Context) (err error) {
	if s.conn, err = nats.Connect("nats://" + s.addrs[0]); err != nil {
		return err
	}
	if s.client, err = jetstream.New(s.conn); err != nil || s.created {
		return err
	}
	_, err = s.client.CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name: queueName, Replicas: nodeCount, Retention: jetstream.WorkQueuePolicy, Duplicates: 15 * time.Minute,
	})
	s.created = err == nil
	return err
}

func (s *jetStream) close() {
	if s.conn != nil {
		s.conn.Close()
	}
}

func (s *jetStream) submit(ctx context.Context, job int) error {
	_, err := s.client.Publish(ctx, queueName, payload(job), jetstream.WithMsgID(strconv.Itoa(job)))
	return err
}

func (s *jetStream) stream(ctx context.Context, first, end int) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	// 4096 is the in-flight limit of jobs.Client.SubmitAll, which the jobd benchmark uses.
	client, err := jetstream.New(s.conn, jetstream.WithPublishAsyncMaxPending(4096),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { fail(err) }))
	for job := first; job < end && err == nil && ctx.Err() == nil; job++ {
		_, err = client.PublishAsync(queueName, payload(job), jetstream.WithMsgID(strconv.Itoa(job)), jetstream.WithStallWait(time.Minute))
	}
	if err != nil {
		return err
	}
	select {
	case <-client.PublishAsyncComplete():
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

const consumerName = "workers"

func (s *jetStream) work(ctx context.Context, count int, l *ledger) error {
	consumer, err := s.client.CreateConsumer(ctx, queueName, jetstream.ConsumerConfig{
		Durable: consumerName, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1,
	})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.StopAfter(count))
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	context.AfterFunc(ctx, messages.Stop)
	var wg sync.WaitGroup
	busy := make(chan struct{}, parallel)
	for range count {
		m, err := messages.Next()
		if err != nil {
			fail(err)
			break
		}
		busy <- struct{}{}
		wg.Go(func() {
			l.record(m.Headers().Get(jetstream.MsgIDHeader), m.Data())
			if err := m.DoubleAck(ctx); err != nil {
				fail(err)
			}
			<-busy
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// readRest records the remaining jobs in l. It has to consume them, because a work queue allows no
// second consumer.
func (s *jetStream) readRest(ctx context.Context, l *ledger) (err error) {
	for progress := time.Now(); l.missing() > 0; {
		if ctx.Err() != nil || time.Since(progress) > time.Minute {
			return err // may be nil; missing jobs are reported later, when l is checked
		}
		before := l.missing()
		err = s.fetch(ctx, l)
		if l.missing() < before {
			progress = time.Now()
		} else {
			// No progress; JetStream may be electing a leader for the consumer.
			time.Sleep(100 * time.Millisecond)
		}
	}
	return nil
}

func (s *jetStream) fetch(ctx context.Context, l *ledger) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	consumer, err := s.client.Consumer(ctx, queueName, consumerName)
	if err != nil {
		return err
	}
	batch, err := consumer.Fetch(min(l.missing(), 2000), jetstream.FetchMaxWait(5*time.Second))
	if err != nil {
		return err
	}
	for m := range batch.Messages() {
		l.record(m.Headers().Get(jetstream.MsgIDHeader), m.Data())
		_ = m.Ack() // a lost ack only causes a redelivery
	}
	return batch.Error()
}
