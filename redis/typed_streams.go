package redis

import (
	"cmp"
	"slices"
	"time"
)

// RefMode is how deleting an entry affects consumer groups. The zero value acts like KeepRef and
// works on every server; the constants need Redis 8.2.
type RefMode string

// The ways to treat a deleted entry's references in consumer groups.
const (
	KeepRef   RefMode = "KEEPREF" // the entry stays pending
	DelRef    RefMode = "DELREF"  // the entry is removed from the pending lists of all groups
	AckedOnly RefMode = "ACKED"   // the entry is deleted only if all groups have acknowledged it
)

func (c *typedCall) refMode(m RefMode) *typedCall { return c.word(string(m)) }

// XTrimArgs selects the entries to keep, by either MaxLen or MinID.
type XTrimArgs struct {
	MaxLen int64 // entries to keep; 0 = not set, so use XTrimMaxLen to empty a stream
	MinID  string
	Approx bool  // let the server keep a few extra entries if that is cheaper
	Limit  int64 // with Approx, the most entries to delete; 0 = the server's default
	Mode   RefMode
}

func (c *typedCall) xTrimArgs(a XTrimArgs) *typedCall {
	switch {
	case (a.MaxLen != 0) == (a.MinID != ""):
		return c.reject("trimming needs exactly one of MaxLen and MinID")
	case a.MaxLen != 0:
		c.str("MAXLEN").flag("~", a.Approx).int(a.MaxLen)
	default:
		c.str("MINID").flag("~", a.Approx).str(a.MinID)
	}
	return c.intOption("LIMIT", a.Limit).refMode(a.Mode)
}

// XAddArgs are the arguments of XAdd.
type XAddArgs struct {
	Stream     string
	ID         string            // empty: the server picks one
	Values     []string          // alternating fields and values
	Fields     map[string]string // added after Values, sorted by name
	NoMkStream bool              // do not create the stream

	// Optional trimming, as in XTrimArgs.
	MaxLen int64
	MinID  string
	Approx bool
	Limit  int64
	Mode   RefMode

	// With a ProducerID, Redis 8.6 deduplicates by IdempotentID, or with IdempotentAuto by content.
	ProducerID, IdempotentID string
	IdempotentAuto           bool
}

func (c *typedCall) xAddArgs(a XAddArgs) *typedCall {
	c.str(a.Stream).flag("NOMKSTREAM", a.NoMkStream)
	switch {
	case a.ProducerID == "" && a.IdempotentID == "" && !a.IdempotentAuto:
	case a.ProducerID == "" || a.IdempotentAuto == (a.IdempotentID != ""):
		return c.reject("deduplication needs ProducerID and one of IdempotentID and IdempotentAuto")
	case a.IdempotentAuto:
		c.str("IDMPAUTO").str(a.ProducerID)
	default:
		c.str("IDMP").str(a.ProducerID).str(a.IdempotentID)
	}
	if a.MaxLen != 0 || a.MinID != "" {
		c.xTrimArgs(XTrimArgs{a.MaxLen, a.MinID, a.Approx, a.Limit, a.Mode})
	}
	c.str(cmp.Or(a.ID, "*")).alternating(a.Values)
	names := make([]string, 0, 32)
	for name := range a.Fields {
		names = append(names, name)
	}
	slices.Sort(names) // servers store entries with the same field order compactly
	for _, name := range names {
		c.str(name).value(a.Fields[name])
	}
	return c
}

// XReadArgs are the arguments of XRead.
type XReadArgs struct {
	Streams []string // all keys, then for each the ID to read after; "$" is the current end
	Count   int64    // entries per stream; 0 = all

	// Block, if positive or Forever, waits for an entry on a dedicated connection. A pipeline on the
	// shared connection, and any transaction, rejects that with ErrNotShared.
	Block time.Duration
}

func (c *typedCall) xReadArgs(a XReadArgs) *typedCall {
	if len(a.Streams) == 0 || len(a.Streams)%2 != 0 {
		return c.reject("Streams must list the keys and then one ID for each")
	}
	return c.intOption("COUNT", a.Count).block(a.Block).str("STREAMS").strs(a.Streams)
}

// XReadGroupArgs are the arguments of XReadGroup; see also [XReadArgs].
type XReadGroupArgs struct {
	Group, Consumer string
	Streams         []string // keys, then an ID for each: ">" for new entries, else this consumer's pending ones
	Count           int64
	Block           time.Duration
	NoAck           bool          // do not track the entries as pending
	Claim           time.Duration // if positive, first claim entries idle this long; needs Redis 8.4
}

func (c *typedCall) xReadGroupArgs(a XReadGroupArgs) *typedCall {
	c.str("GROUP").str(a.Group).str(a.Consumer).flag("NOACK", a.NoAck).idleOption("CLAIM", a.Claim)
	return c.xReadArgs(XReadArgs{a.Streams, a.Count, a.Block})
}

// NackMode is how XNack changes an entry's delivery count.
type NackMode string

// The ways in which XNack can change the delivery count.
const (
	NackSilent NackMode = "SILENT" // the delivery being rejected is not counted
	NackFail   NackMode = "FAIL"   // the delivery being rejected is counted
	NackFatal  NackMode = "FATAL"  // the delivery count is set to its maximum
)

// XNackArgs are the arguments of XNack.
type XNackArgs struct {
	Stream, Group string
	Mode          NackMode
	IDs           []string
	RetryCount    Optional[int64] // overrides the delivery count
	Force         bool            // include entries that are not pending
}

func (c *typedCall) xNackArgs(a XNackArgs) *typedCall {
	c.skipEmpty(len(a.IDs)).str(a.Stream).str(a.Group).str(string(a.Mode)).str("IDS").count(len(a.IDs)).strs(a.IDs)
	return c.validOption("RETRYCOUNT", a.RetryCount).flag("FORCE", a.Force)
}

// XPendingExtArgs are the arguments of XPendingExt.
type XPendingExtArgs struct {
	Stream, Group string
	Idle          time.Duration // list only entries that have been idle at least this long
	Start, End    string        // the range of entry IDs; empty means unbounded
	Count         int64         // most entries to return; must be positive
	Consumer      string        // list only this consumer's entries; empty means all
}

func (c *typedCall) xPendingExtArgs(a XPendingExtArgs) *typedCall {
	if a.Count <= 0 {
		return c.reject("Count must be positive")
	}
	c.str(a.Stream).str(a.Group).idleOption("IDLE", a.Idle)
	return c.str(cmp.Or(a.Start, "-")).str(cmp.Or(a.End, "+")).int(a.Count).word(a.Consumer)
}

// XClaimArgs are the arguments of XClaim.
type XClaimArgs struct {
	Stream, Group, Consumer string
	MinIdle                 time.Duration   // skip entries that were delivered more recently
	Messages                []string        // IDs of the entries to claim
	Idle                    time.Duration   // the idle time to set on the claimed entries
	RetryCount              Optional[int64] // overrides the delivery count
	Force                   bool            // include entries that are not pending
}

func (c *typedCall) xClaimArgs(a XClaimArgs) *typedCall {
	c.skipEmpty(len(a.Messages)).str(a.Stream).str(a.Group).str(a.Consumer).idle(a.MinIdle).strs(a.Messages)
	return c.idleOption("IDLE", a.Idle).validOption("RETRYCOUNT", a.RetryCount).flag("FORCE", a.Force)
}

// XAutoClaimArgs are the arguments of XAutoClaim.
type XAutoClaimArgs struct {
	Stream, Group, Consumer string
	MinIdle                 time.Duration // skip entries that were delivered more recently
	Start                   string        // XClaimed.Next of the previous page; empty: the beginning
	Count                   int64         // most entries to claim; 0 = the server's default
}

func (c *typedCall) xAutoClaimArgs(a XAutoClaimArgs) *typedCall {
	c.str(a.Stream).str(a.Group).str(a.Consumer).idle(a.MinIdle)
	return c.str(cmp.Or(a.Start, "0-0")).intOption("COUNT", a.Count)
}

// XCfgSetArgs are the arguments of XCfgSet. A zero field keeps its setting.
type XCfgSetArgs struct {
	Stream   string
	Duration time.Duration // how long an idempotent ID is remembered, rounded up to a second
	MaxSize  int64         // IDs remembered per producer
}

func (c *typedCall) xCfgSetArgs(a XCfgSetArgs) *typedCall {
	if a.Duration < 0 {
		return c.reject("Duration is negative")
	}
	return c.str(a.Stream).intOption("IDMP-DURATION", (millis(a.Duration)+999)/1000).intOption("IDMP-MAXSIZE", a.MaxSize)
}

func (d *decoder) delivery() StreamDelivery {
	v, err := orZero(&d.r, streamDelivery)
	d.fail(err)
	return v
}

func (d *decoder) entry() StreamEntry { return d.delivery().StreamEntry }

// entries reads a list of stream entries. It drops the nulls that Redis 6.2 returns for claimed
// entries that were deleted.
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
	v.Next, v.Messages = d.text(), d.entries()
	if extra > 0 {
		v.Deleted = d.texts()
	}
	return v
}

// XPending summarizes the unacknowledged entries of a group.
type XPending struct {
	Count         int64
	Lower, Higher string           // the lowest and highest pending ID
	Consumers     map[string]int64 // number of pending entries by consumer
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
	Idle         time.Duration // time since the last delivery; negative after XNack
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
	EntriesRead        int64 // entries that the group has read; 0 if unknown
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
	Idle     time.Duration // time since the consumer's last attempt to read
	Inactive time.Duration // time since it last got an entry, negative if never; needs Redis 7.2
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
