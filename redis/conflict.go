package redis

import (
	"math"
	"strconv"
	"time"
)

// conflict is why a command must not share a connection.
type conflict uint8

const (
	shares conflict = iota // it may
	blocks
	subscribes
	transacts
	watches
	setsUp
	changesState
	ends
	noReply
	breaks
)

// conflicts say what such a command does to the other callers, and what to use in its place.
var conflicts = [...]struct{ why, instead string }{
	blocks:       {"would block all other callers", "use Client.Blocking, or a connection from Client.Lend"},
	subscribes:   {"makes the server push unsolicited messages", "use Client.Subscribe, PSubscribe or SSubscribe"},
	transacts:    {"would put other callers' commands in the transaction", "use a Tx or Client.TxPipeline"},
	watches:      {"would affect other callers' transactions", "use Client.Watch"},
	setsUp:       {"would change the session of all other callers", "set it in Options, or use a connection from Client.Lend"},
	changesState: {"would change how the server treats all other callers", "use a connection from Client.Lend"},
	ends:         {"would close the connection of all other callers", "use Client.Shutdown or Close"},
	noReply:      {"does not answer with exactly one reply", "this client does not offer it"},
	breaks:       {"would reset the connection's settings", "set it up in Options"},
}

// holdForm says which argument is the time that the server may hold the reply; zero is for ever.
type holdForm uint8

const (
	noHold         holdForm = iota
	holdLast                // the last one, in seconds with fractions
	holdFirst               // the one behind the name, likewise
	holdLastMillis          // the last one, in milliseconds
	holdOption              // behind BLOCK, in milliseconds; without one it does not block
	holdUnknown             // not known: the wait is unlimited
)

// holds is how long the server may hold the reply of a command with that entry; -1: for ever. An
// argument that is no time gives 0: the server will refuse it at once.
func (e *entry) holds(a *args) time.Duration {
	at, unit := a.count()-1, time.Second
	switch e.hold {
	case holdLast:
	case holdFirst:
		at = 1
	case holdLastMillis:
		unit = time.Millisecond
	case holdOption:
		at, unit = behind(a, 1, "BLOCK"), time.Millisecond
	case holdUnknown:
		return -1
	default:
		return 0
	}
	if at < 1 || at >= a.count() {
		return 0
	}
	n, err := strconv.ParseFloat(string(a.bytes(at)), 64)
	switch {
	case err != nil || n < 0 || math.IsNaN(n):
		return 0
	case n == 0 || n*float64(unit) > math.MaxInt64/2:
		return -1
	}
	return time.Duration(math.Ceil(n * float64(unit)))
}

// stateful lists the commands that depend on or change the state of their connection, which COMMAND
// does not report. Servers treat POST and HOST: as an HTTP request and disconnect.
var stateful = map[conflict]string{
	subscribes: `SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE`,
	transacts:  `MULTI EXEC DISCARD`,
	watches:    `WATCH UNWATCH`,
	setsUp:     `SELECT AUTH CLIENT|SETNAME CLIENT|SETINFO`,
	changesState: `CLIENT|TRACKING CLIENT|CACHING CLIENT|NO-EVICT CLIENT|NO-TOUCH CLIENT|CAPA
		CLIENT|IMPORT-SOURCE CLIENT|MAINT_NOTIFICATIONS READONLY READWRITE`,
	ends:    `QUIT POST HOST:`,
	noReply: `SHUTDOWN SYNC PSYNC REPLCONF FAILOVER MONITOR CLIENT|REPLY SCRIPT|DEBUG CLUSTER|SYNCSLOTS`,
	breaks:  `HELLO RESET ASKING`,
}

// timeouts lists where blocking commands have their timeout.
var timeouts = map[holdForm]string{
	holdLast:       `BLPOP BRPOP BRPOPLPUSH BLMOVE BZPOPMIN BZPOPMAX`,
	holdFirst:      `BLMPOP BZMPOP`,
	holdLastMillis: `WAIT WAITAOF`,
	holdOption:     `XREAD XREADGROUP`,
}
