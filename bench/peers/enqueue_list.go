//go:build !nolist

package main

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/enqueue"
)

// openListEnqueue uses one producer of package enqueue for all lists.
func openListEnqueue(d destination) (enqueuer, error) {
	c, stop, err := d.client()
	if err != nil {
		return enqueuer{}, err
	}
	p, err := enqueue.NewList(c, enqueue.ListOptions{Queue: jobsKey})
	if err != nil {
		return enqueuer{}, errors.Join(err, stop())
	}

	keys := d.keys()
	return enqueuer{func(ctx context.Context, queue int, job string) error {
		_, err := p.Enqueue(ctx, enqueue.Job{Queue: keys[queue], Payload: []byte(job)})
		return err
	}, stop}, nil
}
