package stream

import "time"

// polling is the state of a consumer that shares its worker with those of other streams. It works in turns,
// never waits for entries, and lists the pending ones only on request.
type polling struct {
	mayClaim func(deliveries int) bool
	drained  bool // a read of this turn has reached the end of the stream
	rescan   bool // a page of the pending list is to be read
}

// Poll makes the consumer work in turns. Call it after Feed, and only under a name that is new to the
// group. An entry for which mayClaim reports false is left to a later scan.
func (c *Consumer) Poll(mayClaim func(deliveries int) bool) {
	c.polling = &polling{mayClaim: mayClaim}
	c.behind = false
	c.joined = true
}

// BeginTurn begins a turn of a polling consumer. rescan means that the pending list may have expired entries.
func (c *Consumer) BeginTurn(rescan bool) {
	c.polling.drained = false
	if rescan {
		c.scan.resume() // or the last redelivery would postpone the scan
		c.polling.rescan = true
		c.scan.due = time.Time{}
	}
}

// TurnEnded reports whether a polling consumer has found nothing more to deliver.
func (c *Consumer) TurnEnded() bool {
	if c.polling == nil || !c.polling.drained {
		return false
	}
	holdsEntries := c.current != nil || len(c.ahead) > 0 || c.recovering()
	mayRedeliver := c.scanWait() == 0 && c.slots.Alone() == nil
	return !holdsEntries && !mayRedeliver
}

// awaitsRescan reports whether a polling consumer has finished the scan that it was asked for.
func (c *Consumer) awaitsRescan() bool {
	return c.polling != nil && !c.polling.rescan && len(c.scan.expired) == 0 && !c.scan.more
}

// defers reports whether the claim that would count this delivery must wait.
func (c *Consumer) defers(deliveries int) bool {
	return c.polling != nil && !c.polling.mayClaim(deliveries)
}
