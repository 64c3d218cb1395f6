package command

import (
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// minPart is the shortest timeout that a Wait sends. A server may round a shorter one down to 0,
// which means no limit.
const minPart = 10 * time.Millisecond

// Wait is a blocking pop or read that may be sent in several parts. Each part ends with a null
// reply, and together they have the command's timeout.
type Wait struct {
	entry *Entry
	args  Args
	end   time.Time // when the command's timeout ends; zero if it has none
}

// NewWait returns the Wait for a command that is about to be sent. It returns nil if the command
// does not block, or may not be sent again: WAIT is tied to its connection, and a module's command
// has its timeout at an unknown position.
func (e *Entry) NewWait(a *Args) *Wait {
	hold := e.HoldTime(a)
	if hold == 0 || e.Hold == HoldLastMillis || e.Hold == holdUnknown {
		return nil
	}
	w := &Wait{entry: e, args: *a}
	if hold > 0 {
		w.end = time.Now().Add(hold)
	}
	return w
}

// End returns when the command's timeout ends, or the zero time if it has none.
func (w *Wait) End() time.Time { return w.end }

// Outlasts reports whether the command would still block at time t.
func (w *Wait) Outlasts(t time.Time) bool { return w.end.IsZero() || w.end.After(t.Add(minPart)) }

// Part returns the command with a timeout that ends at the time until. If that is zero, the timeout
// is the rest of the command's own. hold is as for [Entry.HoldTime].
func (w *Wait) Part(until time.Time) (a Args, hold time.Duration) {
	if until.IsZero() {
		until = w.end
	}
	if until.IsZero() {
		return w.args, -1
	}
	hold = max(time.Until(until)+time.Millisecond, minPart).Truncate(time.Millisecond)
	at, unit := w.entry.timeoutArg(&w.args)
	timeout := strconv.FormatFloat(float64(hold)/float64(unit), 'f', -1, 64)
	return w.args.Replace(map[int]string{at: timeout}), hold
}

// Anchor replaces each ID "$" of an XREAD with the ID of the stream's last entry, and "+" with 0-0
// if the stream is empty. Otherwise an entry that is added between two parts could be skipped. ask
// sends a command and returns its reply. Anchor reports false if an ID is unknown; the command must
// then be sent whole.
func (w *Wait) Anchor(ask func(words ...string) (reply []byte)) bool {
	if w.entry.Word != "XREAD" {
		return true
	}
	first := afterOption(&w.args, 1, "STREAMS")
	streams := (w.args.Count() - first) / 2
	var keys, ids argCursor
	known := map[int]string{}
	for i := first; first > 0 && i < first+streams; i++ {
		relative := string(ids.seek(&w.args, i+streams))
		if relative != "$" && relative != "+" {
			continue
		}
		id, ok := lastID(ask("XREVRANGE", string(keys.seek(&w.args, i)), "+", "-", "COUNT", "1"))
		if !ok {
			return false
		}
		if relative == "$" || id == "0-0" {
			known[i+streams] = id
		}
	}
	w.args = w.args.Replace(known)
	return true
}

// lastID returns the first ID in a reply to XREVRANGE, or 0-0 if there is none.
func lastID(reply []byte) (id string, ok bool) {
	r := resp.NewReader(reply)
	entries, err := r.Array()
	if err != nil || entries == 0 {
		return "0-0", err == nil
	}
	if _, err = r.Array(); err == nil {
		id, err = r.Text()
	}
	return id, err == nil
}
