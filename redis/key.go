package redis

import "github.com/fdengine/fullduplex/redis/internal/command"

// keyRule is a shortcut to the first key of a command, which routing needs on every call.
type keyRule uint8

const (
	noKey      keyRule = iota
	behindName         // argument 1
	bySpecs            // evaluate the key specs
)

func keyRuleOf(info *command.Info) keyRule {
	if len(info.Keys) == 0 {
		return noKey
	}
	if s := info.Keys[0]; s.Index == 1 && s.Keyword == "" && !s.Counted {
		return behindName
	}
	return bySpecs
}

// firstKey returns the argument that selects the slot: a key, a channel or a CLUSTERSCAN cursor.
func (e *entry) firstKey(a *args) (key []byte, ok bool) {
	switch {
	case e.key == noKey || a.count() < 2:
		return nil, false
	case e.key == behindName:
		return a.bytes(1), true
	}
	e.eachKey(a, true, func(first []byte) bool {
		key, ok = first, true
		return false
	})
	return key, ok
}

// eachKey yields the keys, and with notKeys the other arguments that select a slot.
func (e *entry) eachKey(a *args, notKeys bool, yield func([]byte) bool) {
	// Key specs cannot locate the destination of SORT, and can mistake an option's value for a
	// keyword. Servers parse the options of these commands too.
	specs := e.specs
	switch e.word {
	case "SORT":
		specs = []command.KeySpec{specs[0], {Index: sortDestination(a), Step: 1}}
	case "XREAD", "XREADGROUP":
		specs = []command.KeySpec{{Index: behind(a, 1, "STREAMS"), Last: -1, Limit: 2, Step: 1}}
	case "MIGRATE":
		if specs = specs[:1]; a.count() > 3 && len(a.bytes(3)) == 0 {
			specs = []command.KeySpec{{Index: behind(a, 6, "KEYS"), Last: -1, Step: 1}}
		}
	}
	var c argCursor
	arg := func(i int) []byte { return c.seek(a, i) }
	for i := range specs {
		s := &specs[i]
		if s.NotKey && !notKeys {
			continue
		}
		for at, last := s.Range(a.count(), arg); at <= last; at += s.Step {
			if !yield(arg(at)) {
				return
			}
		}
	}
}

// sortDestination is the position after the last STORE option of a SORT, or 0.
func sortDestination(a *args) (at int) {
	var c argCursor
	for i := 2; i < a.count()-1; i++ {
		switch word := c.seek(a, i); {
		case isWord(word, "STORE"):
			i++
			at = i
		case isWord(word, "BY"), isWord(word, "GET"):
			i++
		}
	}
	return at
}

// behind is the position after an option of XREAD, XREADGROUP or MIGRATE, or 0. It skips the values
// of other options: a group or password may have the name of an option.
func behind(a *args, from int, option string) int {
	var c argCursor
	for i := from; i < a.count(); i++ {
		switch word := c.seek(a, i); {
		case isWord(word, option):
			return i + 1
		case isWord(word, "STREAMS"):
			return 0
		case isWord(word, "COUNT"), isWord(word, "BLOCK"), isWord(word, "CLAIM"), isWord(word, "AUTH"):
			i++
		case isWord(word, "GROUP"), isWord(word, "AUTH2"):
			i += 2
		} // others, such as NOACK or those of a newer server, are taken to have no value
	}
	return 0
}
