//go:build nolist

package main

// openListEnqueue uses a producer for each list, in a baseline that lacks enqueue.NewList.
func openListEnqueue(d destination) (enqueuer, error) { return openProducer(d, 0) }
