package redis

import (
	"strings"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// entry describes a command or subcommand. Entries are shared and immutable.
type entry struct {
	word    string // in capitals, NAME or NAME|SUB
	class   carry.Class
	why     conflict
	hold    holdForm // where a blocking command has its timeout
	known   bool     // it is in the built-in table
	script  bool     // its reply may come from a user's script
	subs    bool     // it is a container: look up NAME|SUB
	writes  bool     // it may modify data
	cached  bool     // Client.Cached may keep its reply
	replica bool     // see replicaServes
	key     keyRule
	specs   []command.KeySpec

	// In a cluster:
	routing
	keyspace  bool // see spansKeyspace
	unchecked bool // some servers do not check the slots of its keys; see slotGuard

	variant *entry // replaces this entry for certain options; see with
}

// longestWord bounds the names in the table.
const longestWord = 40

// The cautious entries for commands without a description: NoRetry writes whose first argument is
// assumed to be the key.
var (
	unknownEntry    = &entry{writes: true, key: behindName, specs: []command.KeySpec{{Index: 1, Step: 1}}}
	unknownSubEntry = &entry{writes: true, key: bySpecs, specs: []command.KeySpec{{Index: 2, Step: 1}}}
)

// guessed reports whether neither the table nor the server has described the command.
func (e *entry) guessed() bool { return e.word == "" }

// newEntry derives an entry from the server's description alone.
func newEntry(info *command.Info) *entry {
	e := &entry{word: info.Name, writes: info.Flags&command.Write != 0, key: keyRuleOf(info), specs: info.Keys}
	if info.Flags&command.ReadOnly != 0 && !e.writes {
		e.class = carry.Replay
	}
	if info.Flags&command.Blocking != 0 {
		e.why, e.hold = blocks, holdUnknown
	}
	e.routing, e.keyspace = routingOf(info), spansKeyspace(info)
	return e
}

// table is the generated table plus what COMMAND does not report.
var table = buildTable()

func buildTable() map[string]*entry {
	t := make(map[string]*entry, len(command.Table))
	for name, info := range command.Table {
		t[name] = newEntry(info)
		t[name].replica = replicaServes(info)
	}
	for why, names := range stateful {
		for name := range strings.FieldsSeq(names) {
			if t[name] == nil {
				t[name] = &entry{word: name}
			}
			t[name].why = why
		}
	}
	for hold, names := range timeouts {
		for name := range strings.FieldsSeq(names) {
			t[name].hold = hold
		}
	}
	for name := range strings.FieldsSeq(idempotentWrites + " " + introspection) {
		t[name].class = carry.Replay
	}
	for name := range strings.FieldsSeq(cacheableReads) {
		t[name].cached = true
	}
	for name, e := range t {
		e.known = true
		if strings.HasPrefix(name, "EVAL") || strings.HasPrefix(name, "FCALL") {
			e.script, e.writes = true, e.class != carry.Replay
		}
		if parent, sub, ok := strings.Cut(name, "|"); ok {
			if t[parent].subs = true; sub == "HELP" {
				e.class = carry.Replay
			}
		}
		if e.why != shares { // it concerns one connection, whatever its tips say
			e.scope = oneMaster
		}
		if e.why == subscribes {
			e.key = noKey
		}
	}
	t["PUBLISH"].key = behindName // routing by channel keeps its messages in order
	t["MSETEX"].unchecked = true

	vary := func(name string) *entry {
		t[name].variant = new(*t[name])
		return t[name].variant
	}
	vary("SET").class = carry.NoRetry
	vary("XREAD").why = shares
	vary("XREADGROUP").why = shares
	vary("CLUSTER|SLOT-STATS").scope = eachMaster
	return t
}

// with returns the entry that applies to these arguments.
func (e *entry) with(a *args) *entry {
	if e.variant == nil {
		return e
	}
	var varies bool
	switch e.word {
	case "SET":
		varies = !onlyExpiry(a)
	case "XREAD", "XREADGROUP":
		varies = behind(a, 1, "BLOCK") == 0
	case "CLUSTER|SLOT-STATS": // rankings cannot be concatenated
		varies = a.count() > 2 && isWord(a.bytes(2), "ORDERBY")
	}
	if varies {
		return e.variant
	}
	return e
}

// lookup finds a command in the table without allocating. The name is empty for an unknown command,
// and that of the container for an unknown subcommand.
func lookup(a *args) (*entry, string) {
	if a.count() == 0 {
		return unknownEntry, ""
	}
	var room [longestWord]byte
	name := appendUpper(room[:0], a.bytes(0))
	e := table[string(name)]
	if e == nil {
		return unknownEntry, ""
	}
	if e.subs && a.count() > 1 {
		sub := table[string(appendUpper(append(name, '|'), a.bytes(1)))]
		if sub == nil {
			return unknownSubEntry, e.word
		}
		e = sub
	}
	return e.with(a), e.word
}
