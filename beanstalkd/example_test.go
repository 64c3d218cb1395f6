package beanstalkd_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
)

func ExampleClient() {
	c, err := beanstalkd.New(beanstalkd.Options{Addr: "127.0.0.1:11300", Tube: "thumbnails"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	job := &beanstalkd.Put{Body: []byte("cat.jpg"), Priority: 1024, TTR: time.Minute}
	id, err := c.Put(context.Background(), job)
	switch {
	case err == nil && job.Buried:
		fmt.Println("stored, but buried until it is kicked:", id)
	case err == nil:
		fmt.Println("stored:", id)
	case fdengine.FateOf(err) == fdengine.NotSent:
		fmt.Println("not stored:", err)
	case fdengine.FateOf(err) == fdengine.MaybeExecuted:
		fmt.Println("may have been stored:", err)
	default:
		fmt.Println("refused:", err)
	}
}

func ExampleConsumer() {
	c, err := beanstalkd.NewConsumer(beanstalkd.Options{Addr: "127.0.0.1:11300"}, "thumbnails")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	ctx := context.Background()
	for {
		job, err := c.ReserveWithTimeout(ctx, 10*time.Second)
		if errors.Is(err, fdengine.ErrUnavailable) && ctx.Err() == nil {
			fmt.Println("waiting for beanstalkd:", err)
			time.Sleep(time.Second)
			continue
		}
		if errors.Is(err, beanstalkd.ErrTimedOut) {
			continue
		}
		if err != nil {
			fmt.Println(err)
			return
		}
		work(job.Body)
		if err := job.Delete(ctx); errors.Is(err, beanstalkd.ErrReservationLost) {
			fmt.Println("the job may be delivered again:", job.ID)
		}
	}
}

// A put fails over to the next server if one is draining, out of memory or unreachable.
func ExampleRecognise() {
	var clients []*beanstalkd.Client
	for _, addr := range []string{"10.0.0.1:11300", "10.0.0.2:11300"} {
		o := beanstalkd.Options{Addr: addr}
		o.Engine.MaxOutage = time.Second // how long to wait for a server before failing over
		c, err := beanstalkd.New(o)
		if err != nil {
			fmt.Println(err)
			return
		}
		defer c.Close()
		clients = append(clients, c)
	}
	servers, err := cluster.NewEquals(beanstalkd.Recognise, clients...)
	if err != nil {
		fmt.Println(err)
		return
	}
	job := &beanstalkd.Put{Body: []byte("cat.jpg")}
	at, err := servers.Do(context.Background(), job)
	if err != nil {
		fmt.Println("not stored, or in doubt:", err)
		return
	}
	stats, err := at.StatsJob(context.Background(), job.ID) // ids are per server
	fmt.Println(stats, err)
}

func work([]byte) {}
