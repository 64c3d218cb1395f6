package command

// KeyRule is how to find the first key of a command. Routing needs that key on every call, so the
// common cases skip the key specs.
type KeyRule uint8

const (
	NoKey    KeyRule = iota
	firstArg         // the first key is argument 1
	bySpecs          // the first key is found by evaluating the command's key specs
)

func keyRuleOf(info *Info) KeyRule {
	if len(info.Keys) == 0 {
		return NoKey
	}
	if s := info.Keys[0]; s.Index == 1 && s.Keyword == "" && !s.Counted {
		return firstArg
	}
	return bySpecs
}

// FirstKey returns the argument that selects the slot: a key, a channel or a CLUSTERSCAN cursor.
func (e *Entry) FirstKey(a *Args) (key []byte, ok bool) {
	switch {
	case e.Key == NoKey || a.Count() < 2:
		return nil, false
	case e.Key == firstArg:
		return a.At(1), true
	}
	e.EachKey(a, true, func(first []byte) bool {
		key, ok = first, true
		return false
	})
	return key, ok
}

// EachKey yields the keys. If notKeys is set, it also yields other arguments that select a slot,
// such as shard channels.
func (e *Entry) EachKey(a *Args, notKeys bool, yield func([]byte) bool) {
	e.eachKey(a, notKeys, func(_ int, key []byte) bool { return yield(key) })
}

// RewriteKeys returns a copy of a in which each key is replaced by the result of f.
func (e *Entry) RewriteKeys(a *Args, f func(key string) string) Args {
	keys := map[int]string{}
	e.eachKey(a, false, func(at int, key []byte) bool {
		keys[at] = f(string(key))
		return true
	})
	return a.Replace(keys)
}

// eachKey is like EachKey, but also yields the index of each key.
func (e *Entry) eachKey(a *Args, notKeys bool, yield func(int, []byte) bool) {
	// Key specs cannot locate the destination of SORT, and can mistake an option's value for a
	// keyword. So parse the options of these commands, as servers do.
	specs := e.specs
	switch e.Word {
	case "SORT":
		specs = []KeySpec{specs[0], {Index: sortDestination(a), Step: 1}}
	case "XREAD", "XREADGROUP":
		specs = []KeySpec{{Index: afterOption(a, 1, "STREAMS"), Last: -1, Limit: 2, Step: 1}}
	case "MIGRATE":
		specs = specs[:1]
		if a.Count() > 3 && len(a.At(3)) == 0 {
			specs = []KeySpec{{Index: afterOption(a, 6, "KEYS"), Last: -1, Step: 1}}
		}
	}
	var c argCursor
	arg := func(i int) []byte { return c.seek(a, i) }
	for i := range specs {
		s := &specs[i]
		if s.NotKey && !notKeys {
			continue
		}
		for at, last := s.Range(a.Count(), arg); at <= last; at += s.Step {
			if !yield(at, arg(at)) {
				return
			}
		}
	}
}

// sortDestination returns the index of the argument after the last STORE option of a SORT, or 0.
func sortDestination(a *Args) (at int) {
	var c argCursor
	for i := 2; i < a.Count()-1; i++ {
		switch word := c.seek(a, i); {
		case IsWord(word, "STORE"):
			i++
			at = i
		case IsWord(word, "BY"), IsWord(word, "GET"):
			i++
		}
	}
	return at
}

// afterOption returns the index of the argument after an option of XREAD, XREADGROUP or MIGRATE, or
// 0. It skips the values of other options, since a group name or password may equal an option's
// name.
func afterOption(a *Args, from int, option string) int {
	var c argCursor
	for i := from; i < a.Count(); i++ {
		switch word := c.seek(a, i); {
		case IsWord(word, option):
			return i + 1
		case IsWord(word, "STREAMS"):
			return 0
		case IsWord(word, "COUNT"), IsWord(word, "BLOCK"), IsWord(word, "CLAIM"), IsWord(word, "AUTH"):
			i++
		case IsWord(word, "GROUP"), IsWord(word, "AUTH2"):
			i += 2
		} // other options, such as NOACK or unknown ones, are assumed to have no value
	}
	return 0
}
