package redis

import (
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/sizedpool"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// connRequest is the pooled state of one round trip on a dedicated connection. It is not part of the
// Conn, so that an idle connection holds no buffer.
type connRequest struct {
	dial.Request
	buffer *sizedpool.Buffer // backs Encoded, unless the command supplied its own buffer
	batch  *connBatch        // the command, if it is a batch

	// The leading frames of Spec.Skip are not meant for the command's decoder. They are left in the
	// reply, because the verdict needs them.
	skippedFrames, skippedBytes int

	received  int // reply frames so far; starts at -1 if the first one answers ASKING
	lastFrame []byte
	onFrame   func([]byte) error // r.receive, cached because a method value allocates
}

var connRequests = sync.Pool{New: func() any {
	r := new(connRequest)
	r.onFrame = r.receive
	return r
}}

func newConnRequest() *connRequest { return connRequests.Get().(*connRequest) }

func (r *connRequest) release() {
	sizedpool.Put(r.buffer)
	*r = connRequest{onFrame: r.onFrame}
	connRequests.Put(r)
}

// encode fills r with the settings, encoding and preamble length of cmd.
func (r *connRequest) encode(cmd fdengine.Command) (err error) {
	if s, ok := cmd.(fdengine.Speccer); ok {
		r.Settings = s.Spec()
	}
	r.batch, _ = cmd.(*connBatch)
	var dst []byte
	if size := requestRoom(cmd); size > 0 {
		r.buffer = sizedpool.Get(size)
		dst = r.buffer.B
	}
	if r.Encoded, err = cmd.AppendRequest(dst); err != nil {
		return err
	}
	if p, ok := cmd.(fdengine.Preambler); ok {
		r.PreambleLen = max(p.Preamble(r.Encoded), 0)
	} else if r.Settings.Frames <= 1 {
		r.PreambleLen = len(r.Encoded)
	}
	return nil
}

// requestRoom returns an upper bound on the size of cmd's request, or 0 if the size is unknown.
func requestRoom(cmd fdengine.Command) int {
	switch v := cmd.(type) {
	case dedicatedCmd:
		return roomForRequests(v.Cmd)
	case *connBatch:
		return roomForRequests(v.cmds...)
	case *Tx:
		return len(multiRequest) + roomForRequests(v.cmds...) + len(execRequest)
	}
	return 0
}

func roomForRequests(cmds ...*Cmd) (size int) {
	const header = len("*2147483647\r\n")
	for _, cmd := range cmds {
		size += header + cmd.args.Size()
	}
	return size
}

// prepare replaces the command's settings by those for fdengine.Exchange, and puts ASKING in front
// of the request if asking is set.
func (r *connRequest) prepare(asking bool) {
	r.skippedFrames = r.Settings.Skip
	r.Settings = fdengine.Spec{Frames: max(r.Settings.Frames, 1)}
	if asking {
		r.Encoded = append([]byte(failure.AskingRequest), r.Encoded...)
		r.PreambleLen += len(failure.AskingRequest)
		r.Settings.Frames++
		r.Settings.Skip, r.received = 1, -1
	}
	if r.batch != nil { // receive collects a batch's frames, so Exchange need not concatenate them
		r.Settings.Skip = r.Settings.Frames - 1
	}
}

// receive is called with each reply frame.
func (r *connRequest) receive(frame []byte) error {
	r.lastFrame = frame
	r.received++
	switch {
	case r.received == 0:
	case r.batch != nil:
		r.batch.replies = append(r.batch.replies, frame)
	case r.received <= r.skippedFrames:
		r.skippedBytes += len(frame)
	}
	return nil
}
