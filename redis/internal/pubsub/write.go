package pubsub

import (
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/silence"
	"github.com/fdengine/fullduplex/proto/resp"
)

const (
	// maxWrite limits the bytes of requests for one round trip, since nothing is read while they are
	// written. A larger request is sent alone.
	maxWrite = 256 << 10
	// writePiece is how many bytes must be written within WriteTimeout.
	writePiece = 16 << 10
	// minPingGap leaves time to read between pings that do not wait for each other.
	minPingGap = 10 * time.Millisecond
)

// write sends the requests that are due. It then sets the read deadline, whose expiry makes the read
// loop call write again.
func (s *subscriber) write() error {
	for {
		renewal := s.renewLogin()
		pending, err := s.send()
		if err != nil {
			return err
		}
		var wake time.Time
		if s.awaited == 0 {
			wake = earlier(renewal, s.nextPing())
		}
		if limit := s.host.Dial.ReadTimeout; pending && limit > 0 {
			if now := time.Now(); now.Sub(s.since) >= limit && !s.extendTimeout(now, limit) {
				return errors.New("redis: the server did not answer in time")
			}
			wake = earlier(wake, s.since.Add(limit))
		}
		if err := s.stream.Net.SetReadDeadline(wake); err != nil {
			return err
		}
		// That may have overwritten the expired deadline with which another goroutine interrupts Read.
		loginChanged := s.login.takeChange()
		if !loginChanged && !s.canSend() {
			return nil
		}
	}
}

// earlier returns the earlier of two deadlines, where zero means none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if b.IsZero() || a.Before(b) {
		return a
	}
	return b
}

// nextPing returns when a PING is due, or zero for never. Messages do not postpone it, because only a
// reply shows up to which time they are complete.
func (s *subscriber) nextPing() time.Time {
	if s.host.PingEvery <= 0 {
		return time.Time{}
	}
	return s.lastSent.Add(max(s.host.PingEvery, minPingGap))
}

func (s *subscriber) canSend() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.awaited == 0 && s.mu.sent < len(s.mu.queue)
}

// send writes the next requests, unless earlier ones are awaited. It reports whether any written
// request is unanswered.
func (s *subscriber) send() (pending bool, _ error) {
	if s.awaited > 0 {
		return true, nil
	}
	s.mu.Lock()
	pending = s.mu.sent > 0
	batch := s.takeBatchLocked(time.Now())
	s.mu.Unlock()
	if len(batch) == 0 {
		return pending, nil
	}
	for piece := range slices.Chunk(batch, writePiece) {
		_, err := s.stream.Write(piece, s.host.Dial.WriteTimeout)
		// If a background PING finds the connection closed, read on: messages may have arrived before that.
		readOn := s.awaited == 0 && !errors.Is(err, os.ErrDeadlineExceeded)
		if err != nil && !readOn {
			return true, err
		}
	}
	s.lastSent = time.Now()
	if !pending || s.awaited > 0 { // a further PING must not postpone the timeout
		s.restartTimeout(s.lastSent)
	}
	return true, nil
}

// writeLimit returns how many bytes the link carries in half of WriteTimeout, judging by the last round
// trip. A full send buffer drains in large steps, so a longer write can time out on a link that works.
func (s *subscriber) writeLimit(now time.Time) int {
	timeout := s.host.Dial.WriteTimeout
	if timeout <= 0 {
		return maxWrite
	}
	rate := float64(s.fullBatch) / max(now.Sub(s.batchBegan), time.Microsecond).Seconds()
	return int(min(max(rate*timeout.Seconds()/2, writePiece), maxWrite))
}

// takeBatchLocked encodes the next queued requests, or a PING if one is due, and marks them as sent.
func (s *subscriber) takeBatchLocked(now time.Time) (batch []byte) {
	if s.mu.sent == len(s.mu.queue) && s.host.PingEvery > 0 && !now.Before(s.nextPing()) {
		// Behind a backlog the reply may take long, and must not delay a change or a login's renewal.
		s.requestLocked("ping", topic{}).background = true
	}
	limit := s.writeLimit(now)
	s.fullBatch = 0
	for _, r := range s.mu.queue[s.mu.sent:] {
		longer := r.appendTo(batch)
		if len(longer) > limit && len(batch) > 0 {
			s.fullBatch, s.batchBegan = len(batch), now
			break
		}
		batch, r.login = longer, nil
		r.sentAt = now
		s.mu.sent++
		if !r.background {
			s.awaited++
		}
	}
	return batch
}

// appendTo appends the encoding of r to dst. Encoding strings cannot fail.
func (r *request) appendTo(dst []byte) []byte {
	switch r.verb {
	case "auth":
		dst, _ = resp.AppendCommand(dst, append([]any{"AUTH"}, r.login...)...)
		fallthrough // see answerLoginLocked
	case "ping":
		dst, _ = resp.AppendCommand(dst, "PING")
	default:
		dst, _ = resp.AppendCommand(dst, strings.ToUpper(r.verb), r.topic.name)
	}
	return dst
}

// restartTimeout makes ReadTimeout count from now.
func (s *subscriber) restartTimeout(now time.Time) {
	s.since = now
	s.arrived = len(s.stream.Unread)
	s.extended = false
}

// extendTimeout reports whether to keep waiting although ReadTimeout, which is limit, has expired.
// The reply may be behind a large message, or may have arrived while the process was paused.
func (s *subscriber) extendTimeout(now time.Time, limit time.Duration) bool {
	switch {
	case len(s.stream.Unread)-s.arrived >= silence.Progress:
		s.restartTimeout(now)
	case !s.extended:
		s.since, s.extended = now.Add(silence.Grace(s.stream, now.Sub(s.since)-limit)-limit), true
	}
	return now.Sub(s.since) < limit
}
