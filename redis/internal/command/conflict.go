package command

import (
	"math"
	"strconv"
	"time"
)

// Conflict is the reason why a command must not run on a shared connection.
type Conflict uint8

const (
	Shares Conflict = iota // the command may run on a shared connection
	Blocks
	subscribes
	transacts
	Watches
	SetsUp
	ChangesState
	closesConn
	noReply
	resetsConn
)

// conflicts holds, for each Conflict, its effect on other callers and what to use instead.
var conflicts = [...]struct{ why, instead string }{
	Blocks:       {"would block all other callers", "use Client.Blocking, or a connection from Client.Lend"},
	subscribes:   {"makes the server push unsolicited messages", "use Client.Subscribe, PSubscribe or SSubscribe"},
	transacts:    {"would put other callers' commands in the transaction", "use a Tx or Client.TxPipeline"},
	Watches:      {"would affect other callers' transactions", "use Client.Watch"},
	SetsUp:       {"would change the session of all other callers", "set it in Options, or use a connection from Client.Lend"},
	ChangesState: {"would change how the server treats all other callers", "use a connection from Client.Lend"},
	closesConn:   {"would close the connection of all other callers", "use Client.Shutdown or Close"},
	noReply:      {"does not answer with exactly one reply", "this client does not offer it"},
	resetsConn:   {"would reset the connection's settings", "set it up in Options"},
}

// HoldForm locates the timeout argument of a blocking command. A timeout of zero means no limit.
type HoldForm uint8

const (
	NoHold         HoldForm = iota
	holdLast                // the timeout is the last argument, in fractional seconds
	holdFirst               // the timeout is the first argument, in fractional seconds
	HoldLastMillis          // the timeout is the last argument, in milliseconds
	holdOption              // the timeout follows the BLOCK option, in milliseconds
	holdUnknown             // the timeout's position is unknown, so the wait counts as unlimited
)

// HoldTime returns how long the server may delay its reply, or -1 for no limit. It returns 0 for a
// malformed timeout, which the server rejects at once.
func (e *Entry) HoldTime(a *Args) time.Duration {
	if e.Hold == holdUnknown {
		return -1
	}
	at, unit := e.timeoutArg(a)
	if u := e.Unreported(a); u != nil {
		at, unit = u.timeoutArg(a)
	}
	if at < 1 || at >= a.Count() {
		return 0
	}
	n, err := strconv.ParseFloat(string(a.At(at)), 64)
	switch {
	case err != nil || n < 0 || math.IsNaN(n):
		return 0
	case n == 0 || n*float64(unit) > math.MaxInt64/2:
		return -1
	}
	return time.Duration(math.Ceil(n * float64(unit)))
}

// timeoutArg returns the index and the unit of a blocking command's timeout. The index is 0 if
// there is none.
func (e *Entry) timeoutArg(a *Args) (at int, unit time.Duration) {
	switch e.Hold {
	case holdLast:
		return a.Count() - 1, time.Second
	case holdFirst:
		return 1, time.Second
	case HoldLastMillis:
		return a.Count() - 1, time.Millisecond
	case holdOption:
		return afterOption(a, 1, "BLOCK"), time.Millisecond
	}
	return 0, 0
}

// stateful lists the commands that depend on or change the state of their connection, which COMMAND
// does not report. Servers treat POST and HOST: as an HTTP request and disconnect.
var stateful = map[Conflict]string{
	subscribes: `SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE`,
	transacts:  `MULTI EXEC DISCARD`,
	Watches:    `WATCH UNWATCH`,
	SetsUp:     `SELECT AUTH CLIENT|SETNAME CLIENT|SETINFO`,
	ChangesState: `CLIENT|TRACKING CLIENT|CACHING CLIENT|NO-EVICT CLIENT|NO-TOUCH CLIENT|CAPA
		CLIENT|IMPORT-SOURCE CLIENT|MAINT_NOTIFICATIONS READONLY READWRITE`,
	closesConn: `QUIT POST HOST:`,
	noReply:    `SHUTDOWN SYNC PSYNC REPLCONF FAILOVER MONITOR CLIENT|REPLY SCRIPT|DEBUG CLUSTER|SYNCSLOTS`,
	resetsConn: `HELLO RESET ASKING`,
}

// timeouts lists where blocking commands have their timeout.
var timeouts = map[HoldForm]string{
	holdLast:       `BLPOP BRPOP BRPOPLPUSH BLMOVE BZPOPMIN BZPOPMAX`,
	holdFirst:      `BLMPOP BZMPOP`,
	HoldLastMillis: `WAIT WAITAOF`,
	holdOption:     `XREAD XREADGROUP`,
}

// Explain returns how a command with a conflict would affect other callers, and what to use instead.
func (e *Entry) Explain() (why, instead string) {
	c := conflicts[e.Conflict]
	if e.Hold == HoldLastMillis { // only WAIT and WAITAOF end with a timeout in milliseconds
		return c.why, "use Client.DoAndWait, or send the write and then this command on one connection from Client.Lend"
	}
	return c.why, c.instead
}
