package fdengine_test

import (
	"bytes"
	"sort"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// transfer is one call of Read or Write.
type transfer struct {
	began, ended time.Duration
	end          int // offset in the connection's input or output just after the call's bytes
}

// transferOf returns the call that moved the byte before the offset end.
func transferOf(calls []transfer, end int) transfer {
	return calls[sort.Search(len(calls), func(i int) bool { return calls[i].end >= end })]
}

// roundTrip is one fully written command and its reply, as seen on the client's end of the connection.
type roundTrip struct {
	conn       *recordingConn
	token      string   // empty for a ping
	write      transfer // the Write of its last byte
	answered   bool
	answeredAt time.Duration
}

// roundTrips pairs the requests on c with the replies, by position. It does not rely on the engine.
// leftover reports whether the input ends within a frame.
func (c *recordingConn) roundTrips() (trips []roundTrip, leftover bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	replyEnds, leftover := findReplies(c.replies)

	requests := 0
	for at := 0; at < len(c.out); {
		if bytes.HasPrefix(c.out[at:], []byte(emptyLine)) {
			at += len(emptyLine)
			continue
		}

		args, n, _ := scripted.ParseRequest(c.out[at:])
		if n == 0 {
			break
		}
		at += n
		requests++

		x := roundTrip{conn: c, write: transferOf(c.writeCalls, at), answered: requests <= len(replyEnds)}
		if len(args) > 1 {
			x.token = args[1]
		}
		if x.answered {
			x.answeredAt = transferOf(c.readCalls, replyEnds[requests-1]).ended
		}

		leading := args[0] == "ASKING" || x.token != "" && x.token[0] == 'p'
		if !leading {
			trips = append(trips, x)
		}
	}
	return trips, leftover
}

// findReplies returns the offset just after each frame of in that is not a push.
func findReplies(in []byte) (ends []int, leftover bool) {
	var p scripted.Protocol
	for at := 0; at < len(in); {
		n, _, kind, _ := p.Next(in[at:])
		if n == 0 {
			return ends, true
		}

		at += n
		if kind != fdengine.KindPush {
			ends = append(ends, at)
		}
	}
	return ends, false
}

// replyWait returns for how long a reply had been due at the time at, or 0 if none was.
func replyWait(trips []roundTrip, at time.Duration) time.Duration {
	var previous time.Duration
	for _, x := range trips {
		if !x.answered || x.answeredAt >= at {
			return max(at-max(previous, x.write.ended), 0)
		}
		previous = x.answeredAt
	}
	return 0
}
