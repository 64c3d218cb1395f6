package main

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// client is a minimal jobd client. It writes requests and reads replies, and does not handle
// failovers.
type client struct {
	net.Conn
	scanner *resp.Scanner
	buf     []byte
}

func connect(addr string) (*client, error) {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return nil, err
	}
	return &client{Conn: conn, scanner: resp.NewScanner(resp.Limits{})}, conn.SetDeadline(time.Now().Add(10 * time.Second))
}

func (c *client) next() ([]byte, error) {
	for {
		n, _, _, err := c.scanner.Next(c.buf)
		if err != nil {
			return nil, err
		}
		if n > 0 {
			frame := c.buf[:n:n]
			c.buf = c.buf[n:]
			return frame, nil
		}
		c.buf = slices.Grow(c.buf, 16<<10)
		n, err = c.Read(c.buf[len(c.buf):cap(c.buf)])
		if err != nil {
			return nil, err
		}
		c.buf = c.buf[:len(c.buf)+n]
	}
}

// do sends q and returns its reply. An error reply is also returned as an error.
func (c *client) do(q wire.Request) ([]byte, error) {
	if _, err := c.Write(q.Append(nil)); err != nil {
		return nil, err
	}
	frame, err := c.next()
	if err == nil && frame[0] == '-' {
		err = wire.ReadOK(frame)
	}
	return frame, err
}

// submitter submits jobs in batches until stop is closed. It resends each job until the job is
// acknowledged.
type submitter struct {
	name   string
	addrs  []string
	batch  int
	stop   <-chan struct{}
	gaps   *gaps
	acked  []string
	resent int // resent jobs answered with EXISTS because their first reply was lost
}

func (s *submitter) run() error {
	payload := bytes.Repeat([]byte("x"), 100)
	var open []string // IDs of unacknowledged jobs, in the order of sending
	var conn *client
	for n := 0; ; {
		select {
		case <-s.stop:
			if len(open) == 0 {
				return nil
			}
		default:
			for ; len(open) < s.batch; n++ {
				open = append(open, fmt.Sprint(s.name, "-", n))
			}
		}
		if conn == nil {
			var err error
			if conn, err = connectPrimary(s.addrs); err != nil {
				return err
			}
		}
		left, err := s.submit(conn, open, payload)
		if err != nil {
			return err
		}
		open = left
		if len(left) > 0 {
			_ = conn.Close()
			conn = nil
		}
	}
}

// submit sends a job for each of ids and returns the IDs that must be resent. It returns an error
// only for an unexpected reply.
func (s *submitter) submit(conn *client, ids []string, payload []byte) (left []string, err error) {
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	var b []byte
	for _, id := range ids {
		b = wire.Submit{Job: wire.Job{ID: id, Queue: "q", Payload: payload}}.Append(b)
	}
	if _, err := conn.Write(b); err != nil {
		return ids, nil
	}
	for i, id := range ids {
		frame, err := conn.next()
		if err != nil {
			return append(left, ids[i:]...), nil
		}
		_, err = wire.ReadIndex(frame)
		refusal, _ := errors.AsType[*wire.Refusal](err)
		switch {
		case err == nil:
		case refusal != nil && refusal.Word == wire.Exists:
			s.resent++
		case refusal != nil && (refusal.Word.NotHere() || refusal.Word.Later() || refusal.Word == wire.Uncertain):
			left = append(left, id)
			continue
		default:
			return nil, err
		}
		s.acked = append(s.acked, id)
		s.gaps.ack()
	}
	return left, nil
}

// gaps measures the longest time without an acknowledgement.
type gaps struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (g *gaps) ack() {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.last.IsZero() {
		g.longest = max(g.longest, now.Sub(g.last))
	}
	g.last = now
}

// next returns the longest gap since the previous call and resets it.
func (g *gaps) next() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	most := g.longest
	g.longest = 0
	return most
}
