package command

import (
	"strings"
	"time"
)

// Unreported describes a command that is not in the built-in table and should not share a
// connection. The server's COMMAND INFO may omit the conflict, or the whole command.
type Unreported struct {
	Name     string
	Conflict Conflict

	option    string // if set, the conflict arises only with this option, whose value is a timeout in milliseconds
	from      int    // index of the first argument that may be the option
	timeoutAt int    // without an option, the index of the timeout in seconds; 0 if there is none
}

var unreported = [...]Unreported{
	{Name: "HIMPORT", Conflict: ChangesState}, // a fieldset belongs to its connection
	{Name: "TS.READ", Conflict: Blocks, option: "BLOCK", from: 3},
	{Name: "BLMOVEM", Conflict: Blocks, timeoutAt: 5},
	{Name: "BZMOVE", Conflict: Blocks, timeoutAt: 4},
}

// Unreported returns the command's conflict if it has one even though e.Conflict is Shares, and nil
// otherwise. The client still runs such a command on the shared connection, because a program that
// is the connection's only user may rely on that behavior.
func (e *Entry) Unreported(a *Args) *Unreported {
	if e.Known {
		return nil
	}
	return e.findUnreported(a)
}

func (e *Entry) findUnreported(a *Args) *Unreported {
	if e.Conflict != Shares || a.Count() == 0 {
		return nil
	}
	given := a.At(0)
	described, _, _ := strings.Cut(e.Word, "|") // the original name of a renamed command
	for i := range unreported {
		u := &unreported[i]
		if u.Name != described && !IsWord(given, u.Name) {
			continue
		}
		if u.option == "" || afterOption(a, u.from, u.option) > 0 {
			return u
		}
	}
	return nil
}

// timeoutArg is like Entry.timeoutArg.
func (u *Unreported) timeoutArg(a *Args) (at int, unit time.Duration) {
	if u.option != "" {
		return afterOption(a, u.from, u.option), time.Millisecond
	}
	return u.timeoutAt, time.Second
}

// ConflictOf returns e.Conflict, or the conflict that Unreported finds.
func (e *Entry) ConflictOf(a *Args) Conflict {
	if u := e.Unreported(a); u != nil {
		return u.Conflict
	}
	return e.Conflict
}

// Explain is like Entry.Explain.
func (u *Unreported) Explain() (why, instead string) {
	c := conflicts[u.Conflict]
	return c.why, c.instead
}
