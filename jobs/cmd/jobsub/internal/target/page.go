package target

import (
	"errors"
	"fmt"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// page is a command that reads one page of a stream. It is safe to retry.
type page struct {
	retryingCmd
	found   func(id, queue, payload []byte) // called for each entry; nil if only the last entry's id is needed
	entries int
	bytes   int    // size of the reply
	last    string // id of the last entry read; an empty reply leaves it unchanged
}

// forward sets p to read up to count entries that follow the entry with the id after.
func (p *page) forward(stream, after string, count int) {
	p.Reset("XRANGE").Arg(stream).Arg("(" + after).Arg("+").Arg("COUNT").ArgInt(int64(count))
}

// nextCount returns how many entries to request for the next page, based on the size of the last
// reply.
func (p *page) nextCount() int { return pageOf(p.entries, p.bytes) }

// pageOf returns how many entries fill a page of pageBytes, given the entry count and byte size of
// a sample.
func pageOf(entries, bytes int) int {
	return min(max(1, pageBytes/(bytes/max(1, entries)+1)), maxPage)
}

// newest sets p to read the last entry of the stream.
func (p *page) newest(stream string) {
	p.Reset("XREVRANGE").Arg(stream).Arg("+").Arg("-").Arg("COUNT").ArgInt(1)
}

// DecodeReply implements fdengine.Command. It parses the frame in place, because the frame may be
// large.
func (p *page) DecodeReply(reply fdengine.Reply) error {
	r := resp.NewReader(reply.Frame)
	if t := r.Type(); t == resp.TypeError || t == resp.TypeBulkError {
		return p.Cmd.DecodeReply(reply)
	}
	n, err := r.Array()
	if err != nil {
		return err
	}
	p.entries, p.bytes = n, len(reply.Frame)
	var at []byte
	for range n {
		if at, err = p.entry(&r); err != nil {
			return err
		}
	}
	if n > 0 {
		p.last = string(at)
	}
	return nil
}

// entry parses one stream entry, passes its job fields to p.found, and returns the entry's id.
// Missing fields, as in an entry from another producer, are passed as empty.
func (p *page) entry(r *resp.Reader) (at []byte, err error) {
	if n, err := r.Array(); err != nil || n != 2 {
		return nil, errors.Join(fmt.Errorf("stream entry of %d parts", n), err)
	}
	if at, err = r.Bytes(); err != nil {
		return nil, err
	}
	fields, err := r.Array()
	if err != nil {
		return nil, err
	}
	var id, queue, payload []byte
	for range fields / 2 {
		name, err := r.Bytes()
		if err != nil {
			return nil, err
		}
		value, err := r.Bytes()
		if err != nil {
			return nil, err
		}
		switch string(name) {
		case "id":
			id = value
		case "queue":
			queue = value
		case "payload":
			payload = value
		}
	}
	if p.found != nil {
		p.found(id, queue, payload)
	}
	return at, nil
}
