package redis

import (
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// StreamEntry is an entry of a stream.
type StreamEntry struct {
	ID string
	// Fields are nil when the entry was deleted, or only ids were asked for (JUSTID). Of two equal
	// fields the later one stays.
	Fields map[string]string
}

// XRange reads the entries of a stream from one id to another, both included; "-" is before all ids
// and "+" behind them. Arg("COUNT").ArgInt(n) limits it. See Cmd.Entries.
func XRange(stream, from, to string) *Cmd { return Build("XRANGE").Arg(stream).Arg(from).Arg(to) }

// XRevRange is XRange backwards: from is the higher id.
func XRevRange(stream, from, to string) *Cmd {
	return Build("XREVRANGE").Arg(stream).Arg(from).Arg(to)
}

// XRead reads up to count entries of a stream with higher ids than after. With a block above 0 it
// waits so long for one, to the millisecond, and is a command for Client.Blocking. See
// Cmd.StreamEntries. For several streams use NewCmd.
func XRead(stream, after string, count int, block time.Duration) *Cmd {
	return Build("XREAD").readFrom(stream, after, count, block)
}

// XReadGroup is XRead for a consumer of a group. After ">" come entries that no consumer was given
// yet, after an id those that this one was given and has not acknowledged. NoRetry.
func XReadGroup(group, consumer, stream, after string, count int, block time.Duration) *Cmd {
	return Build("XREADGROUP").Arg("GROUP").Arg(group).Arg(consumer).readFrom(stream, after, count, block)
}

func (c *Cmd) readFrom(stream, after string, count int, block time.Duration) *Cmd {
	c.Arg("COUNT").ArgInt(int64(count))
	if block > 0 {
		c.Arg("BLOCK").ArgInt(max(block.Milliseconds(), 1)) // 0 is for ever
	}
	return c.Arg("STREAMS").Arg(stream).Arg(after)
}

// XAck ends the work on entries and answers how many of them were pending. NoRetry, because a second
// run answers another number; it does no harm.
func XAck(stream, group string, ids ...string) *Cmd {
	return putAll(Build("XACK").Arg(stream).Arg(group), ids)
}

// XClaim gives a consumer those of the entries that nobody was given for so long, to the millisecond,
// whoever has them. See Cmd.Entries. NoRetry.
func XClaim(stream, group, consumer string, idle time.Duration, ids ...string) *Cmd {
	return putAll(Build("XCLAIM").Arg(stream).Arg(group).Arg(consumer).ArgInt(idle.Milliseconds()), ids)
}

// XAutoClaim is XClaim for the pending entries from an id on. See Cmd.Claimed. NoRetry.
func XAutoClaim(stream, group, consumer string, idle time.Duration, from string) *Cmd {
	return Build("XAUTOCLAIM").Arg(stream).Arg(group).Arg(consumer).ArgInt(idle.Milliseconds()).Arg(from)
}

// Entries are the reply of XRANGE, XREVRANGE and XCLAIM. One that was deleted is missing, or the zero
// value where an old server says null.
func (c *Cmd) Entries() ([]StreamEntry, error) { return As(c, streamEntries) }

// StreamEntries are the reply of XREAD and XREADGROUP, by stream; Nil when there are none.
func (c *Cmd) StreamEntries() (map[string][]StreamEntry, error) { return MapOf(c, streamEntries) }

// Claimed is the reply of XAUTOCLAIM: the id to go on from, "0-0" at the end, and the entries, as
// Entries describes.
func (c *Cmd) Claimed() (next string, entries []StreamEntry, err error) {
	entries, err = As(c, func(r *resp.Reader) (entries []StreamEntry, err error) {
		_, err = r.Array() // a third element has the ids of deleted ones
		if err == nil {
			next, err = r.Text()
		}
		if err == nil {
			entries, err = streamEntries(r)
		}
		return entries, err
	})
	return next, entries, err
}

func streamEntries(r *resp.Reader) ([]StreamEntry, error) {
	return sliceOf(r, (*resp.Reader).Array, streamEntry)
}

func streamEntry(r *resp.Reader) (StreamEntry, error) {
	d, err := streamDelivery(r)
	return d.StreamEntry, err
}

// StreamDelivery is an entry with the history that XREADGROUP reports with its CLAIM option. Idle and
// Deliveries are zero for a new entry, and without that option.
type StreamDelivery struct {
	StreamEntry
	Idle       time.Duration // since the previous delivery
	Deliveries int64         // before this one
}

// StreamDeliveries is StreamEntries with the delivery history of each entry.
func (c *Cmd) StreamDeliveries() (map[string][]StreamDelivery, error) {
	return MapOf(c, func(r *resp.Reader) ([]StreamDelivery, error) {
		return sliceOf(r, (*resp.Reader).Array, streamDelivery)
	})
}

func streamDelivery(r *resp.Reader) (d StreamDelivery, err error) {
	if r.Type() != resp.TypeArray {
		d.ID, err = r.Text()
		return d, err
	}
	n, err := r.Array()
	if err == nil && n < 2 {
		err = &resp.TypeMismatch{Got: resp.TypeArray, Want: "a stream entry"}
	}
	for i := 0; i < n && err == nil; i++ {
		switch {
		case i == 0:
			d.ID, err = r.Text()
		case i == 1:
			d.Fields, err = orZero(r, func(r *resp.Reader) (map[string]string, error) { return mapOf(r, (*resp.Reader).Text) })
		case i == 2 && n >= 4:
			var millis int64
			millis, err = r.Int()
			d.Idle = time.Duration(millis) * time.Millisecond
		case i == 3:
			d.Deliveries, err = r.Int()
		default: // added by a newer server
			err = r.Skip()
		}
	}
	return d, err
}
