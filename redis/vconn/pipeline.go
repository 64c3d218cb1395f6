package vconn

import (
	"errors"
	"io"
	"net"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// A library writes a long pipeline in pieces, and resends all of it after a timeout or a closed
// connection. An error must therefore account for the pieces that are already answered. A pipeline
// lasts until the client has read the replies to everything that it has written.

// history summarizes the requests of a pipeline without keeping them.
type history struct {
	keys    [16]uint32 // hashes of the first keys that were read
	reads   int        // how many elements of keys are set
	readAny bool       // more keys were read than fit, or a read may depend on any key
	unsafe  bool       // a second run could change data or replies
}

func (h *history) add(r *redis.Request) {
	switch {
	case runsOnce(r), r.Writes && h.readAny:
		h.unsafe = true
	case r.Writes && h.reads > 0:
		for key := range r.Keys() {
			h.unsafe = h.unsafe || slices.Contains(h.keys[:h.reads], uint32(xxhash.Sum64(key)))
		}
	case r.Writes, !r.Shares, h.readAny, r.Name == "PING", r.Name == "ECHO", r.Name == "TIME":
	default:
		h.addRead(r)
	}
}

func (h *history) addRead(r *redis.Request) {
	keyless := true
	for key := range r.Keys() {
		keyless = false
		hash := uint32(xxhash.Sum64(key))
		if slices.Contains(h.keys[:h.reads], hash) {
			continue
		}
		h.readAny = h.reads == len(h.keys)
		if h.readAny {
			return
		}
		h.keys[h.reads] = hash
		h.reads++
	}
	h.readAny = keyless || r.Opaque || r.Name == "SORT_RO"
}

func (h *history) addAll(data []byte) {
	for len(data) > 0 && !h.unsafe {
		r := parse(data)
		h.add(&r)
		data = data[len(r.Frame):]
	}
}

// unansweredLocked reports whether any request is running, queued or partly written.
func (c *Conn) unansweredLocked() bool {
	return c.mu.batch != nil || c.mu.in.Len() > 0 || len(c.mu.framer.Pending()) > 0
}

// inPipelineLocked reports whether the client has yet to read the reply to some request.
func (c *Conn) inPipelineLocked() bool { return c.unansweredLocked() || c.unreadLocked() > 0 }

// unsafeLocked reports whether the pipeline is unsafe to repeat once its answered batches and the
// given further ones have run.
func (c *Conn) unsafeLocked(batches ...[]byte) bool {
	h := c.mu.answered
	if h == (history{}) && len(batches) == 1 {
		return unsafeToRetry(batches[0])
	}
	for _, batch := range batches {
		h.addAll(batch)
	}
	return h.unsafe
}

// pipelineUnsafeLocked reports whether the client is in a pipeline that is unsafe to repeat,
// counting the requests that may still run.
func (c *Conn) pipelineUnsafeLocked() bool {
	return c.inPipelineLocked() && c.unsafeLocked(slices.Concat([][]byte{c.mu.batch}, c.mu.in.Chunks())...)
}

// pipelineErrorLocked returns the error for the client if err interrupts its pipeline, whose
// queued requests may still run.
func (c *Conn) pipelineErrorLocked(err error) error {
	if c.proxied || c.mu.closed || !invitesRetry(err) || endsRefusal(err) {
		return err
	}
	if uncertain, ok := c.mu.outErr.(*uncertainError); ok {
		return uncertain
	}
	if c.pipelineUnsafeLocked() {
		return &uncertainError{err.Error()}
	}
	return err
}

// closingError returns the error for the client if err stops the worker. ran is the part of the
// current batch that has run, or may have.
func (w *worker) closingError(err error, ran []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	lost := errors.Is(err, errReconnect)
	switch {
	case endsRefusal(err):
		return err
	case errors.Is(err, fdengine.ErrNotSent) && w.partlyRan.Load():
	// Part of the pipeline ran in an earlier batch, so it must not be reported as not sent.
	case err == io.EOF && (w.proxied || w.command == "QUIT"):
		return err
	case (lost || w.partlyRan.Load() && invitesRetry(err)) && w.unansweredLocked() && w.unsafeLocked(ran):
	case lost:
		return io.EOF
	default:
		return err
	}
	return &uncertainError{err.Error()}
}

// invitesRetry reports whether a library may resend its pipeline after err.
func invitesRetry(err error) bool {
	return errors.Is(err, io.EOF) || errors.As(err, new(net.Error)) || errors.As(err, new(*fdengine.CallError))
}
