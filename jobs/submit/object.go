package submit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Reasons why a job object is invalid. The error of a corrupt line wraps one of these or
// ErrLineTooLong.
var (
	errNotJSON      = errors.New("not valid JSON")
	errNoObject     = errors.New("not an object")
	errIncomplete   = errors.New("the JSON object is not complete: want one object per line")
	errMore         = errors.New("want nothing after the object")
	errNoPayload    = errors.New(`no field "payload" (--raw submits whole JSON values, --format lines any lines)`)
	errUnknownField = errors.New("unknown field, want id, queue and payload, or for jobd also priority, due, tries, backoff_ms and timeout_ms (--raw submits the whole object as the payload)")
	errTwice        = errors.New("appears twice")
	errID           = errors.New("want a string or a whole number, without fraction or exponent")
	errQueue        = errors.New("want a string")
	errNotUTF8      = errors.New("not valid UTF-8")
)

// looseObject parses a job object with any field order and spacing. Unknown and duplicate fields
// are errors, because refusing a job is better than silently dropping a field. Field names are
// case-sensitive.
func looseObject(text []byte, job *Job) error {
	o, err := fieldsOf(text)
	if err != nil {
		return err
	}
	if o.payload == nil {
		return errNoPayload
	}
	id, err := idText(o.id)
	if err != nil {
		return err
	}
	queue, err := queueText(o.queue)
	if err != nil {
		return err
	}
	job.ID, job.Payload = id, o.payload
	if len(queue) > 0 {
		job.Queue = queue
	}
	job.Schedule, err = o.schedule()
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

// fieldsOf splits a JSON object into its fields. Text after the object is an error.
func fieldsOf(text []byte) (o object, err error) {
	d := json.NewDecoder(bytes.NewReader(text))
	open, err := d.Token()
	if err != nil {
		return o, syntax(err)
	}
	if open != json.Delim('{') {
		return o, errNoObject
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return o, syntax(err)
		}
		key, ok := name.(string)
		if !ok {
			return o, fmt.Errorf("%w: %v is not a field name", errNotJSON, name)
		}
		into := o.field(key)
		switch {
		case into == nil:
			return o, fmt.Errorf("field %.40q: %w", key, errUnknownField)
		case *into != nil:
			return o, fmt.Errorf("field %q %w", key, errTwice)
		}
		if err := d.Decode(into); err != nil {
			return o, syntax(err)
		}
	}
	if _, err := d.Token(); err != nil {
		return o, syntax(err)
	}
	if rest := text[d.InputOffset():]; len(rest) > 0 {
		return o, fmt.Errorf("%w, there are %d bytes", errMore, len(rest))
	}
	return o, nil
}

// wholeNumber matches the only form in which a number is accepted as an id. Otherwise 2, 2.0 and
// 2e0 would be three ids for the same number.
var wholeNumber = regexp.MustCompile(`^(0|-?[1-9][0-9]*)$`) // read-only

// idText converts a JSON value to an id: the content of a string, or the digits of a whole number.
// It returns nil for null or a missing field.
func idText(raw json.RawMessage) ([]byte, error) {
	switch {
	case len(raw) == 0 || raw[0] == 'n':
		return nil, nil
	case raw[0] == '"':
		return plainText("id", raw)
	case wholeNumber.Match(raw):
		return raw, nil
	}
	return nil, fmt.Errorf("id %.40s: %w", raw, errID)
}

// queueText converts a JSON string to a queue name. It returns nil for null or a missing field.
func queueText(raw json.RawMessage) ([]byte, error) {
	switch {
	case len(raw) == 0 || raw[0] == 'n':
		return nil, nil
	case raw[0] == '"':
		return plainText("queue", raw)
	}
	return nil, fmt.Errorf("queue %.40s: %w", raw, errQueue)
}

// plainText decodes a JSON string and rejects invalid UTF-8. field names the value in errors.
func plainText(field string, raw json.RawMessage) ([]byte, error) {
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		return nil, syntax(err)
	}
	if strings.ContainsRune(s, utf8.RuneError) {
		// Unmarshal replaces invalid UTF-8 with this rune. Two different ids could then become
		// equal, and one job would be lost.
		return nil, fmt.Errorf("%s %.40q: %w", field, s, errNotUTF8)
	}
	return []byte(s), nil
}
