package main

import (
	"context"
	"errors"
	"time"

	"github.com/beanstalkd/go-beanstalk"

	"github.com/fdengine/fullduplex/beanstalkd"
)

var errNoID = errors.New("wrong reply: a put without an id")

func openPut(addr string, l load) (client, error) {
	b, err := beanstalkd.New(beanstalkd.Options{Addr: addr})
	if err != nil {
		return client{}, err
	}
	caller := func(int) func() error {
		put := &beanstalkd.Put{Body: []byte(l.value()), TTR: time.Minute}
		return func() error {
			put.ID = 0
			if err := b.Do(context.Background(), put); err != nil {
				return err
			}
			if put.ID == 0 {
				return errNoID
			}
			return nil
		}
	}
	return client{caller: caller, close: func() error {
		err := b.Close()
		<-b.Done()
		return err
	}}, nil
}

func openGoBeanstalk(addr string, l load) (client, error) {
	b, err := beanstalk.Dial("tcp", addr)
	if err != nil {
		return client{}, err
	}
	caller := func(int) func() error {
		tube, body := beanstalk.NewTube(b, "default"), []byte(l.value())
		return func() error {
			id, err := tube.Put(body, 0, 0, time.Minute)
			if err == nil && id == 0 {
				err = errNoID
			}
			return err
		}
	}
	return client{caller: caller, close: b.Close}, nil
}
