package submit

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
)

// Reasons why a job object is invalid. The error of a corrupt line wraps one of these or
// ErrLineTooLong.
var (
	errNotJSON      = errors.New("not valid JSON")
	errNoObject     = errors.New("not an object")
	errIncomplete   = errors.New("the JSON object is not complete: want one object per line")
	errMore         = errors.New("want nothing after the object")
	errNoPayload    = errors.New(`no field "payload" (--raw submits whole JSON values, --format lines any lines)`)
	errUnknownField = errors.New("unknown field, want id, queue and payload, or for jobd and frameworks also priority, due, tries, backoff_ms and timeout_ms (--raw submits the whole object as the payload)")
	errTwice        = errors.New("appears twice")
	errID           = errors.New("want a string or a whole number, without fraction or exponent")
	errQueue        = errors.New("want a string")
	errNotUTF8      = errors.New("not valid UTF-8")
)

// objectParser parses job objects. The slices of a job point into the text or into the parser, and
// are valid until the next call.
type objectParser struct {
	records.Tokenizer
	unescaped []byte // the decoded strings of the current object
}

// parse parses a job object with any field order and spacing. Unknown and duplicate fields are
// errors, because refusing a job is better than silently dropping a field. Field names are
// case-sensitive. text is trimmed and not empty.
func (p *objectParser) parse(text []byte, job *Job) error {
	p.unescaped = p.unescaped[:0]
	var o object
	if err := p.split(text, &o); err != nil {
		return err
	}
	if o.payload == nil {
		return errNoPayload
	}
	id, err := p.idText(o.id)
	if err != nil {
		return err
	}
	queue, err := p.queueText(o.queue)
	if err != nil {
		return err
	}
	job.ID, job.Payload = id, o.payload
	if len(queue) > 0 {
		job.Queue, job.OwnQueue = queue, true
	}
	job.NoQueue = o.queue != nil && len(queue) == 0
	job.Schedule, err = p.schedule(&o)
	return err
}

// object holds the raw JSON of each field of a job. A missing field is nil.
type object struct{ id, queue, payload, priority, due, tries, backoff, timeout json.RawMessage }

func (o *object) field(name string) *json.RawMessage {
	switch name {
	case "id":
		return &o.id
	case "queue":
		return &o.queue
	case "payload":
		return &o.payload
	case "priority":
		return &o.priority
	case "due":
		return &o.due
	case "tries":
		return &o.tries
	case "backoff_ms":
		return &o.backoff
	case "timeout_ms":
		return &o.timeout
	}
	return nil
}

// syntax converts an error of the JSON decoder to the error of a corrupt line.
func syntax(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errIncomplete
	}
	return fmt.Errorf("%w: %v", errNotJSON, err)
}

// unexpected returns the error for an object that continues with rest at the given place.
func unexpected(rest []byte, place string) error {
	if len(rest) == 0 {
		return errIncomplete
	}
	return fmt.Errorf("%w: invalid character %q %s", errNotJSON, rest[0], place)
}

// cutMark skips white space, and then mark if that follows.
func cutMark(text []byte, mark byte) (rest []byte, found bool) {
	text = records.SkipSpace(text)
	if len(text) > 0 && text[0] == mark {
		return text[1:], true
	}
	return text, false
}

// split stores the fields of a JSON object in o. Text after the object is an error. Each value is
// tokenized on its own, so the object does not count toward the nesting limit of its payload.
func (p *objectParser) split(text []byte, o *object) (err error) {
	rest, ok := cutMark(text, '{')
	if !ok {
		if _, err := json.NewDecoder(bytes.NewReader(text)).Token(); err != nil {
			return syntax(err)
		}
		return errNoObject
	}
	rest, closed := cutMark(rest, '}')
	for !closed {
		if rest, err = p.cutField(rest, o); err != nil {
			return err
		}
		if rest, ok = cutMark(rest, ','); ok {
			continue
		}
		rest, closed = cutMark(rest, '}')
		if !closed {
			return unexpected(rest, "after a field")
		}
	}
	if len(rest) > 0 {
		return fmt.Errorf("%w, there are %d bytes", errMore, len(rest))
	}
	return nil
}

// cutField stores the field at the start of text in o, and returns the text after its value.
func (p *objectParser) cutField(text []byte, o *object) (rest []byte, err error) {
	rest, ok := cutMark(text, '"')
	if !ok {
		return nil, unexpected(rest, "in place of a field name")
	}
	name, rest, ok := bytes.Cut(rest, []byte(`"`))
	into := o.field(string(name))
	if !ok || into == nil { // the name may contain escapes
		if name, rest, err = p.Cut(text); err != nil {
			return nil, syntax(err)
		}
		name = p.unquote(name)
		into = o.field(string(name))
	}
	switch {
	case into == nil:
		return nil, fmt.Errorf("field %.40q: %w", name, errUnknownField)
	case *into != nil:
		return nil, fmt.Errorf("field %q %w", name, errTwice)
	}
	if rest, ok = cutMark(rest, ':'); !ok {
		return nil, unexpected(rest, "after a field name")
	}
	if *into, rest, err = p.Cut(rest); err != nil {
		return nil, syntax(err)
	}
	return rest, nil
}

// isWholeNumber reports whether a JSON value has the only form in which a number is accepted as an
// id. Otherwise 2, 2.0 and 2e0 would be three ids for the same number.
func isWholeNumber(raw []byte) bool {
	return string(raw) != "-0" && len(bytes.TrimLeft(raw, "-0123456789")) == 0
}

// idText converts a JSON value to an id: the content of a string, or the digits of a whole number.
// It returns nil for null or a missing field.
func (p *objectParser) idText(raw json.RawMessage) ([]byte, error) {
	switch {
	case len(raw) == 0 || raw[0] == 'n':
		return nil, nil
	case raw[0] == '"':
		return p.plainText("id", raw)
	case isWholeNumber(raw):
		return raw, nil
	}
	return nil, fmt.Errorf("id %.40s: %w", raw, errID)
}

// queueText converts a JSON string to a queue name. It returns nil for null or a missing field.
func (p *objectParser) queueText(raw json.RawMessage) ([]byte, error) {
	switch {
	case len(raw) == 0 || raw[0] == 'n':
		return nil, nil
	case raw[0] == '"':
		return p.plainText("queue", raw)
	}
	return nil, fmt.Errorf("queue %.40s: %w", raw, errQueue)
}

// plainText decodes a JSON string and rejects invalid UTF-8. field names the value in errors.
func (p *objectParser) plainText(field string, raw json.RawMessage) ([]byte, error) {
	s := p.unquote(raw)
	if bytes.Contains(s, []byte(string(utf8.RuneError))) {
		// Two different ids could have become equal, and one job would be lost.
		return nil, fmt.Errorf("%s %.40q: %w", field, s, errNotUTF8)
	}
	return s, nil
}

// unquote decodes a well-formed JSON string. Invalid UTF-8 and unpaired surrogates become
// utf8.RuneError.
func (p *objectParser) unquote(raw []byte) []byte {
	if bytes.IndexByte(raw, '\\') < 0 && utf8.Valid(raw) {
		return raw[1 : len(raw)-1]
	}
	start := len(p.unescaped)
	p.unescaped, _ = jsontext.AppendUnquote(p.unescaped, raw) // the error only reports a replacement
	return p.unescaped[start:]
}
