package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"strconv"
	"strings"
	"unicode/utf8"
)

// magic begins every state file.
const magic = "jobsub-state 1 "

// A state file consists of text lines. The first holds magic and the Origin as JSON. Each further
// line is the record of one Flush, with fields separated by spaces. Every line ends with " #" and
// its checksum in hex. The fields refer to lines of the input:
//
//	s=512 h=90a1..  lines up to 512 may be sent from now on; h is the hash of the input up to there
//	w=1767225600000 with s=: the lines that it adds are not sent before this time, in Unix milliseconds
//	t=17,19         earlier lines that were not accepted, and may be resent from now on
//	a=1-80,83       acknowledged lines
//	k=83            acknowledged lines whose job the target already had
//	l=70-80         lines acknowledged here or earlier, but in doubt again because the target lost jobs
//	u=70-80         lines that, once in doubt, are resent only if the user asks for it
//	f=81-82         lines that the target definitely did not accept
//	d=17            lines in doubt that may nevertheless be resent from now on
//	x=12            corrupt lines that the user has excused
//	c=12            corrupt lines that an earlier release has reported, which excuses nothing
//	o=70-80         lines in doubt whose jobs in the target may be those of another load
//	j=...           the Newest job of a target; may be repeated
//	q=...           the QueueMark of a queue that the lines up to s= may fill; may be repeated
//	r=5             this or an earlier run may resend a possibly accepted job up to 5 times
//	p=...           a Counter, and the positions of acknowledged lines in it; may be repeated
//	e=...           the same for a Counter that is Lasting
//	n=...           the positions that lines take in a lane; see package lanelog; may be repeated
//
// A final record with no newline or a wrong checksum was torn by a crash, and is ignored. The sends
// that it announced had not begun, and the lines that it acknowledged are in doubt.

// seal appends the checksum of text and a newline.
func seal(text []byte) []byte {
	return fmt.Appendf(text, " #%08x\n", crc32.ChecksumIEEE(text))
}

var errChecksum = errors.New("checksum does not match")

// unseal verifies the checksum of a line, given without its newline, and returns the text before
// the checksum.
func unseal(line string) (string, error) {
	text, sum, ok := strings.CutLast(line, " #")
	if !ok {
		return "", errChecksum
	}
	if n, err := strconv.ParseUint(sum, 16, 32); err != nil || len(sum) != 8 || uint32(n) != crc32.ChecksumIEEE([]byte(text)) {
		return "", errChecksum
	}
	return text, nil
}

// storedSetting quotes a value that is not UTF-8, which JSON cannot hold.
func storedSetting(value string) string {
	if utf8.ValidString(value) {
		return value
	}
	return strconv.Quote(value)
}

// givenSetting reverses storedSetting, for a message.
func givenSetting(stored string) string {
	value, err := strconv.Unquote(stored)
	if err != nil || utf8.ValidString(value) {
		return stored
	}
	return value
}

// sameSetting reports whether an Origin's setting has that value. Older files have U+FFFD for each byte
// that is not UTF-8.
func sameSetting(was, value string) bool {
	return was == value || was == storedSetting(value) || was == string([]rune(value))
}

func encodeOrigin(o Origin) ([]byte, error) {
	o.Settings = maps.Clone(o.Settings)
	for name, value := range o.Settings {
		o.Settings[name] = storedSetting(value)
	}

	b, err := json.Marshal(o)
	if err != nil {
		return nil, err
	}
	return seal(append([]byte(magic), b...)), nil
}

func decodeOrigin(line string) (o Origin, err error) {
	text, err := unseal(line)
	if err != nil {
		return o, err
	}
	return o, json.Unmarshal([]byte(strings.TrimPrefix(text, magic)), &o)
}

// record is one line of the state file after the header.
type record struct {
	sent          int64 // 0 if the record has no s= field
	hash          uint64
	date          int64 // 0 if the record has no w= field
	resent        Set
	acked         Set
	known         Set
	notAccepted   Set
	resentInDoubt Set
	excused       Set
	lost          Set
	held          Set
	ambiguous     Set
	newest        []Newest
	queues        []QueueMark
	maxResends    int64
	receipts      []receipt
	lanes         []string
}

func (r *record) empty() bool {
	n := len(r.receipts) + len(r.lanes) + len(r.newest) + len(r.queues)
	for _, f := range r.sets() {
		n += len(f.set.r)
	}
	return r.sent == 0 && r.maxResends == 0 && n == 0
}

func (r *record) reset() {
	r.sent = 0
	r.hash = 0
	r.date = 0
	r.maxResends = 0
	r.lanes = nil
	for _, f := range r.sets() {
		f.set.clear()
	}
}

type field struct {
	name string
	set  *Set
}

func (r *record) sets() [9]field {
	return [9]field{
		{"t=", &r.resent}, {"a=", &r.acked}, {"k=", &r.known}, {"f=", &r.notAccepted}, {"d=", &r.resentInDoubt}, {"x=", &r.excused}, {"l=", &r.lost},
		{"u=", &r.held}, {"o=", &r.ambiguous},
	}
}

func (r *record) encode() []byte {
	var b []byte
	if r.sent > 0 {
		b = fmt.Appendf(b, "s=%d h=%016x", r.sent, r.hash)
	}
	if r.date > 0 {
		b = fmt.Appendf(b, " w=%d", r.date)
	}
	if r.maxResends > 0 {
		if len(b) > 0 {
			b = append(b, ' ')
		}
		b = fmt.Appendf(b, "r=%d", r.maxResends)
	}
	for _, f := range r.sets() {
		if len(f.set.r) == 0 {
			continue
		}
		if len(b) > 0 {
			b = append(b, ' ')
		}
		b = f.set.append(append(b, f.name...))
	}
	for _, n := range r.newest {
		if len(b) > 0 {
			b = append(b, ' ')
		}
		b = n.append(b)
	}
	for _, q := range r.queues {
		if len(b) > 0 {
			b = append(b, ' ')
		}
		b = q.append(b)
	}
	for _, x := range r.receipts {
		if len(b) > 0 {
			b = append(b, ' ')
		}
		b = x.append(b)
	}
	for _, field := range r.lanes {
		if len(b) > 0 {
			b = append(b, ' ')
		}
		b = append(append(b, "n="...), field...)
	}
	return seal(b)
}

func decodeRecord(line string) (r record, err error) {
	text, err := unseal(line)
	if err != nil {
		return r, err
	}
	for word := range strings.FieldsSeq(text) {
		if err := r.decodeField(word); err != nil {
			return r, fmt.Errorf("%q: %w", word, err)
		}
	}
	return r, nil
}

func (r *record) decodeField(word string) (err error) {
	if len(word) < 3 {
		return errors.New("no field")
	}
	name, value := word[:2], word[2:]
	switch name {
	case "s=":
		r.sent, err = strconv.ParseInt(value, 10, 64)
		return err
	case "w=":
		r.date, err = strconv.ParseInt(value, 10, 64)
		return err
	case "c=":
		return nil
	case "h=":
		r.hash, err = strconv.ParseUint(value, 16, 64)
		return err
	case "n=":
		r.lanes = append(r.lanes, value)
		return nil
	case "p=", "e=":
		x, err := decodeReceipt(value)
		x.Lasting = name == "e="
		r.receipts = append(r.receipts, x)
		return err
	case "j=":
		n, err := decodeNewest(value)
		r.newest = append(r.newest, n)
		return err
	case "q=":
		q, err := decodeQueueMark(value)
		r.queues = append(r.queues, q)
		return err
	case "r=":
		r.maxResends, err = strconv.ParseInt(value, 10, 64)
		return err
	}
	for _, f := range r.sets() {
		if f.name == name {
			return f.set.Parse(value)
		}
	}
	return errors.New("unknown field")
}
