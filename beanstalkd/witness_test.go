package beanstalkd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// sessionEnds is an Observer that forwards EventSessionEnd events to its channel.
type sessionEnds chan fdengine.Event

func (e sessionEnds) Observe(ev fdengine.Event) {
	if ev.Kind == fdengine.EventSessionEnd {
		e <- ev
	}
}

// realClient returns a Client of a real server. It is closed when the test finishes.
func realClient(t *testing.T, addr string, change func(o *Options)) *Client {
	t.Helper()
	o := Options{Addr: addr}
	if change != nil {
		change(&o)
	}
	c, err := New(o)
	require.NoError(t, err)
	t.Cleanup(func() { end(t, c) })
	return c
}

// realConsumer returns a Consumer of a real server. It is closed when the test finishes.
func realConsumer(t *testing.T, addr string, change func(o *Options), tubes ...string) *Consumer {
	t.Helper()
	o := Options{Addr: addr}
	if change != nil {
		change(&o)
	}
	c, err := NewConsumer(o, tubes...)
	require.NoError(t, err)
	t.Cleanup(func() { end(t, c) })
	return c
}
