package redis

import (
	"slices"
	"time"
)

func (d *decoder) delivery() StreamDelivery {
	v, err := orZero(&d.r, streamDelivery)
	d.fail(err)
	return v
}

func (d *decoder) entry() StreamEntry { return d.delivery().StreamEntry }

// entries drops the null that Redis 6.2 returns for a claimed entry that was deleted.
func (d *decoder) entries() []StreamEntry {
	return slices.DeleteFunc(decodeList(d, (*decoder).entry), func(e StreamEntry) bool { return e.ID == "" })
}

// XStream holds the entries read from one stream.
type XStream struct {
	Stream   string
	Messages []StreamDelivery
}

func (d *decoder) xStreams() []XStream {
	return decodePairs(d, func(d *decoder) XStream { return XStream{d.text(), decodeList(d, (*decoder).delivery)} })
}

// XClaimed is one page of XAutoClaim.
type XClaimed struct {
	Messages []StreamEntry
	Next     string   // the Start of the next page; "0-0" after the last
	Deleted  []string // pending IDs that were dropped because their entries are gone; since Redis 7.0
}

func (d *decoder) xClaimed() (v XClaimed) {
	extra := d.tuple(2)
	if v.Next, v.Messages = d.text(), d.entries(); extra > 0 {
		v.Deleted = d.texts()
	}
	return v
}

// XPending summarizes the unacknowledged entries of a group.
type XPending struct {
	Count         int64
	Lower, Higher string           // the first and last ID
	Consumers     map[string]int64 // entries by consumer
}

func (d *decoder) xPending() XPending {
	d.tuple(4)
	v := XPending{d.int(), d.textOrEmpty(), d.textOrEmpty(), map[string]int64{}}
	if !d.r.Null() {
		for range d.array() {
			extra, name := d.tuple(2), d.text()
			v.Consumers[name] = d.int()
			d.skip(extra)
		}
	}
	return v
}

// XPendingExt describes an unacknowledged entry.
type XPendingExt struct {
	ID, Consumer string
	Idle         time.Duration // since the last delivery; negative after XNack
	RetryCount   int64         // deliveries so far
}

func (d *decoder) xPendingExt() []XPendingExt {
	return decodeList(d, func(d *decoder) XPendingExt {
		defer d.skip(d.tuple(4))
		return XPendingExt{d.text(), d.text(), d.elapsed(), d.int()}
	})
}

// XInfoStream describes a stream. Fields that the server does not report are zero.
type XInfoStream struct {
	Length, Groups, EntriesAdded  int64
	RadixTreeKeys, RadixTreeNodes int64
	LastGeneratedID               string
	MaxDeletedEntryID             string
	RecordedFirstEntryID          string
	FirstEntry, LastEntry         StreamEntry
}

func (d *decoder) xInfoStream() (v XInfoStream) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "length":
			v.Length = d.int()
		case "groups":
			v.Groups = d.int()
		case "entries-added":
			v.EntriesAdded = d.int()
		case "radix-tree-keys":
			v.RadixTreeKeys = d.int()
		case "radix-tree-nodes":
			v.RadixTreeNodes = d.int()
		case "last-generated-id":
			v.LastGeneratedID = d.text()
		case "max-deleted-entry-id":
			v.MaxDeletedEntryID = d.text()
		case "recorded-first-entry-id":
			v.RecordedFirstEntryID = d.text()
		case "first-entry":
			v.FirstEntry = d.entry()
		case "last-entry":
			v.LastEntry = d.entry()
		default:
			return false
		}
		return true
	})
	return v
}

// XInfoGroup describes a consumer group.
type XInfoGroup struct {
	Name               string
	Consumers, Pending int64
	LastDeliveredID    string
	EntriesRead        int64 // 0 if unknown
	Lag                int64 // entries not yet delivered; -1 if unknown
}

func (d *decoder) xInfoGroups() []XInfoGroup { return decodeList(d, (*decoder).xInfoGroup) }

func (d *decoder) xInfoGroup() (v XInfoGroup) {
	v.Lag = -1
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "name":
			v.Name = d.text()
		case "consumers":
			v.Consumers = d.int()
		case "pending":
			v.Pending = d.int()
		case "last-delivered-id":
			v.LastDeliveredID = d.text()
		case "entries-read":
			v.EntriesRead = d.int()
		case "lag":
			v.Lag = d.int()
		default:
			return false
		}
		return true
	})
	return v
}

// XInfoConsumer describes a consumer.
type XInfoConsumer struct {
	Name     string
	Pending  int64
	Idle     time.Duration // since its last attempt to read
	Inactive time.Duration // since it last got an entry, negative if never; since Redis 7.2
}

func (d *decoder) xInfoConsumers() []XInfoConsumer { return decodeList(d, (*decoder).xInfoConsumer) }

func (d *decoder) xInfoConsumer() (v XInfoConsumer) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "name":
			v.Name = d.text()
		case "pending":
			v.Pending = d.int()
		case "idle":
			v.Idle = d.elapsed()
		case "inactive":
			v.Inactive = d.elapsed()
		default:
			return false
		}
		return true
	})
	return v
}
