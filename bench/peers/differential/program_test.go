package differential

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// op is one generated command and the rules for comparing its reply. Its arguments have the types
// string, []byte, int64, uint64 and float64.
type op struct {
	args  []any
	shape shape
	raw   bool // compare the reply's raw bytes instead of its decoded value
}

// String formats the command for a failure message.
func (o *op) String() string {
	out := make([]string, len(o.args))
	for i, a := range o.args {
		switch a := a.(type) {
		case []byte:
			out[i] = quote(string(a))
		case string:
			out[i] = quote(a)
		default:
			out[i] = fmt.Sprint(a)
		}
	}
	return strings.Join(out, " ")
}

// sendMode selects the library API through which a group of commands is sent.
type sendMode uint8

const (
	submit   sendMode = iota // Client.Submit, without waiting for replies
	stream                   // Stream.Submit, without waiting for replies
	batch                    // DoBatch
	all                      // SubmitAll
	do                       // Do, one at a time
	tx                       // MULTI and EXEC, with both clients
	blocking                 // commands that may block, on a dedicated connection
	script                   // RunScript in this library, Script.Run in go-redis
)

// segment is a run of consecutive commands that are sent through the same API, such as DoBatch.
type segment struct {
	mode  sendMode
	ops   []op
	first int // index of the first command among all commands of its caller
}

// program holds the commands of one caller. Each caller has its own keys, so its replies do not
// depend on other callers.
type program struct {
	caller   int
	segments []segment
	size     int
}

// generator generates the random commands of one caller. The same seed and caller always produce
// the same commands.
type generator struct {
	*rand.Rand
	caller int
	resp   int // RESP version
	ids    int // counter for generating stream entry IDs
	used   map[string]int
}

// generateProgram generates n random commands for one caller. It counts the uses of each command
// template in the used map.
func generateProgram(seed uint64, caller, version, n int, used map[string]int) *program {
	w := &generator{Rand: rand.New(rand.NewPCG(seed, uint64(caller))), caller: caller, resp: version, used: used}
	p := &program{caller: caller}
	for p.size < n {
		pc := w.nextSegment(n - p.size)
		pc.first = p.size
		p.size += len(pc.ops)
		p.segments = append(p.segments, pc)
	}
	return p
}

func (w *generator) nextSegment(room int) segment {
	switch n := w.IntN(40); {
	case n < 3:
		return w.each(blocking, blockingRows, 1+w.IntN(min(6, room)))
	case n < 5:
		return w.each(script, []commandTemplate{evalRow}, 1+w.IntN(min(6, room)))
	case n < 10:
		return w.fill(tx, 1+w.IntN(min(10, room)))
	case n < 13:
		return w.fill(do, 1+w.IntN(min(5, room)))
	case n < 17:
		return w.fill(all, 1+w.IntN(min(100, room)))
	case n < 23:
		return w.fill(batch, 1+w.IntN(min(200, room)))
	case n < 30:
		return w.fill(stream, 1+w.IntN(min(300, room)))
	}
	return w.fill(submit, 1+w.IntN(min(300, room)))
}

// fill generates n commands, to be sent through the API that m selects. Each comes from a randomly
// chosen group of command templates.
func (w *generator) fill(m sendMode, n int) segment {
	pc := segment{mode: m, ops: make([]op, n)}
	for i := range pc.ops {
		pc.ops[i] = w.from(families[w.IntN(len(families))])
		if m == tx {
			pc.ops[i].raw = false // no raw bytes to compare: the reply is nested in the EXEC reply
		}
	}
	return pc
}

// each generates n commands from the given templates, to be sent through the API that m selects.
func (w *generator) each(m sendMode, rows []commandTemplate, n int) segment {
	pc := segment{mode: m, ops: make([]op, n)}
	for i := range pc.ops {
		pc.ops[i] = w.from(rows)
		if m == script {
			pc.ops[i].raw = false // script replies are compared as decoded values
		}
	}
	return pc
}

// commandTemplate is a pattern for generating random commands. Lowercase words in its text field
// are placeholders for random arguments, and other words are literal.
type commandTemplate struct {
	text      string
	shape     shape
	noCorrupt bool // never make the arguments invalid on purpose; the reply could be nondeterministic
	noRaw     bool // go-redis does not return this reply's raw bytes unchanged
}

// from generates a command from a randomly chosen template in rows.
func (w *generator) from(rows []commandTemplate) op {
	r := rows[w.IntN(len(rows))]
	w.used[r.text]++
	o := op{args: w.expand(r.text), shape: r.shape}
	if !r.noCorrupt && w.IntN(40) == 0 {
		w.corrupt(&o)
	}
	if name := o.args[0].(string); w.IntN(30) == 0 {
		o.args[0] = strings.ToLower(name)
	}
	o.raw = r.shape == exact && !r.noRaw && w.IntN(2) == 0
	return o
}

// corrupt corrupts the arguments of o, so that the server should reject the command or interpret it
// differently.
func (w *generator) corrupt(o *op) {
	junk := []any{"", "abc", int64(-1), "9999999999999999999", "1e400", "\x00\xff\r\n", "-", "0x10", " 7", 0.5}
	switch n := len(o.args); {
	case w.IntN(3) == 0 && n > 1:
		o.args = o.args[:1+w.IntN(n-1)]
	case w.IntN(3) == 0:
		o.args = append(o.args, junk[w.IntN(len(junk))])
	case n > 2:
		if i := 2 + w.IntN(n-2); !w.owns(o.args[i]) {
			o.args[i] = junk[w.IntN(len(junk))]
		}
	}
}

// owns reports whether arg is one of this caller's keys. Such an argument must not be replaced with
// junk, which would name a key shared by all callers.
func (w *generator) owns(arg any) bool {
	s, ok := arg.(string)
	if b, is := arg.([]byte); is {
		s, ok = string(b[:min(len(b), 20)]), true
	}
	return ok && strings.HasPrefix(s, fmt.Sprintf("%d:", w.caller))
}

// expand turns a command template into arguments. "[a|b c|]" picks one of the alternatives between
// the bars. "a..." repeats a word one to six times, and "a,b..." does the same for a group of
// words.
func (w *generator) expand(text string) []any {
	var out []any
	for text = strings.TrimSpace(text); text != ""; text = strings.TrimSpace(text) {
		if rest, ok := strings.CutPrefix(text, "["); ok {
			inside, after, _ := strings.Cut(rest, "]")
			parts := strings.Split(inside, "|")
			out = append(out, w.expand(parts[w.IntN(len(parts))])...)
			text = after
			continue
		}
		word, after, _ := strings.Cut(text, " ")
		text = after
		if group, ok := strings.CutSuffix(word, "..."); ok {
			for range 1 + w.IntN(6) {
				for each := range strings.SplitSeq(group, ",") {
					out = append(out, w.word(each))
				}
			}
			continue
		}
		out = append(out, w.word(word))
	}
	return out
}
