package target

import (
	"context"
	"fmt"
	"strconv"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// listPage is an LRANGE command that reads one page of a list. It is safe to retry.
type listPage struct {
	retryingCmd
	found   func(element []byte)
	entries int
	bytes   int // size of the reply
}

// DecodeReply implements fdengine.Command. It parses the frame in place, because the frame may be
// large.
func (s *listPage) DecodeReply(reply fdengine.Reply) error {
	r := resp.NewReader(reply.Frame)
	if t := r.Type(); t == resp.TypeError || t == resp.TypeBulkError {
		return s.Cmd.DecodeReply(reply)
	}
	n, err := r.Array()
	if err != nil {
		return err
	}
	s.entries, s.bytes = n, len(reply.Frame)
	for range n {
		b, err := r.Bytes()
		if err != nil {
			return err
		}
		s.found(b)
	}
	return nil
}

// readList calls found for each list element after the start position in t.mark. It misses jobs
// that a consumer has popped, and each such pop also shifts the positions of the remaining
// elements.
func (t *server) readList(ctx context.Context, found func(id, queue, payload []byte)) error {
	at, err := strconv.ParseInt(t.mark, 10, 64)
	if err != nil {
		return fmt.Errorf("mark %q: want a length", t.mark)
	}
	s := listPage{found: func(b []byte) { t.body.decode(b, found) }}
	for count := int64(firstPage); ; count = int64(pageOf(s.entries, s.bytes)) {
		s.Reset("LRANGE").Arg(t.key).ArgInt(at).ArgInt(at + count - 1)
		if err := t.reader.Do(ctx, &s); err != nil {
			return fmt.Errorf("from element %d: %w", at, err)
		}
		at += int64(s.entries)
		if int64(s.entries) < count {
			return nil
		}
	}
}
