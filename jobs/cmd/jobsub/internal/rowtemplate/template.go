// Package rowtemplate builds a job's payload from a row of a table, for jobsub --payload. A template
// is JSON whose strings refer to columns. It is parsed once, and a cell is escaped or validated before
// it is inserted, so no cell can change the structure around it.
package rowtemplate

import (
	tokens "encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
)

// Template is a parsed template. It is immutable.
type Template struct {
	compact string
	slots   []slot
	tail    []byte // the JSON after the last slot
}

// slot is a place for a cell.
type slot struct {
	before   []byte // the JSON since the previous slot
	column   string
	kind     string         // the name of the type; empty for text
	index    int            // column index; set by Bind in its copy of the slot
	convert  converter      // nil for text, which is inserted between the quotes of a string
	optional bool           // an empty cell is null
	whole    bool           // the reference fills its entire JSON string
	place    tokens.Pointer // location of that JSON string in the template
}

// Parse parses a template. [Template.Bind] checks its columns.
func Parse(text string) (*Template, error) {
	compact := tokens.Value(text)
	if err := compact.Format(tokens.PreserveRawStrings(true)); err != nil { // also refuses a repeated name
		return nil, fmt.Errorf(`want one JSON value with each ${column} inside a string, as in '{"id":"${id:int}"}': %w`, err)
	}
	t := &Template{compact: string(compact)}
	d := tokens.NewDecoder(strings.NewReader(t.compact))
	for copied := 0; ; {
		token, err := d.ReadToken()
		if err == io.EOF {
			return t, nil
		}
		if err != nil {
			return nil, err
		}
		raw := t.compact[copied:d.InputOffset()] // the token, after any comma or colon
		copied += len(raw)
		parent, count := d.StackIndex(d.StackDepth())
		switch isName := parent == '{' && count%2 == 1; {
		case token.Kind() != '"':
			t.tail = append(t.tail, raw...)
		case isName && strings.Contains(token.String(), "${"):
			return nil, fmt.Errorf("the key %q refers to a column, which only a value may do", token.String())
		case isName:
			t.tail = append(t.tail, raw...)
		default:
			t.tail = append(t.tail, raw[:strings.IndexByte(raw, '"')]...)
			value := token.String()
			if err := t.addString(value, d.StackPointer()); err != nil {
				return nil, fmt.Errorf("in %q: %w", value, err)
			}
		}
	}
}

// addString adds a string value, without its quotes and escapes.
func (t *Template) addString(value string, place tokens.Pointer) error {
	t.tail = append(t.tail, '"')
	for rest := value; ; {
		literal, after, found := strings.Cut(rest, "$")
		t.tail = records.AppendEscaped(t.tail, []byte(literal))
		if !found {
			t.tail = append(t.tail, '"')
			return nil
		}
		if !strings.HasPrefix(after, "{") {
			t.tail, rest = append(t.tail, '$'), strings.TrimPrefix(after, "$")
			continue
		}
		reference, after, closed := strings.Cut(after[1:], "}")
		if !closed {
			return errors.New("${ is not closed; write $$ for a dollar sign")
		}
		s := parseReference(reference)
		s.whole, s.place = value == "${"+reference+"}", place
		switch {
		case strings.TrimSpace(s.column) == "":
			return errors.New("the name of the column is missing")
		case s.convert == nil:
			s.before = t.tail
			t.tail = nil
			rest = after
			t.slots = append(t.slots, s)
		case !s.whole:
			return notWhole(s.column)
		default:
			s.before, t.tail = t.tail[:len(t.tail)-1], nil // without the opening quote
			t.slots = append(t.slots, s)
			return nil
		}
	}
}

func notWhole(column string) error {
	return fmt.Errorf("a column with a type must be the whole string; ${%s} inserts it as text", column)
}

// parseReference parses the text between ${ and }. A suffix that is not a type stays part of the
// name, since a column may be called dc:title. The suffix :text also stays, until bind can check it
// against the column names.
//
// A template cannot insert a column whose name contains } or ends like a type, so such a column
// must be renamed. The exception is a column named "a:text", to which ${a:text} refers.
func parseReference(text string) slot {
	column, kind := cutType(text)
	kind, optional := strings.CutSuffix(kind, "?")
	if convert := converters[kind]; convert != nil {
		return slot{column: column, kind: kind, convert: convert, optional: optional}
	}
	return slot{column: text}
}

// cutType splits a reference at its last colon. kind is empty if there is none.
func cutType(reference string) (column, kind string) {
	i := strings.LastIndexByte(reference, ':')
	if i < 0 {
		return reference, ""
	}
	return reference[:i], strings.TrimSpace(reference[i+1:])
}

// String returns the template without insignificant white space.
func (t *Template) String() string { return t.compact }

// UsesColumns reports whether the payload depends on the row.
func (t *Template) UsesColumns() bool { return len(t.slots) > 0 }

// Bind implements records.Binder. It returns an error for each unknown column or type.
func (t *Template) Bind(find func(name string) (int, error), delimiter byte) (records.Encoder, error) {
	bound := &Template{slots: slices.Clone(t.slots), tail: t.tail}
	var faults []error
	for i := range bound.slots {
		s := &bound.slots[i]
		if s.kind == "number" && delimiter == ';' {
			s.convert = appendUngroupedNumber
		}
		if err := s.bind(find); err != nil {
			faults = append(faults, fmt.Errorf("--payload: %w", err))
		} else if s.convert == nil && s.optional {
			bound.dropQuotes(i)
		}
	}
	if faults != nil {
		return nil, errors.Join(faults...)
	}
	return bound.append, nil
}

// bind finds the column of s. For ${x:text}, a column named "x:text" takes precedence over the
// column "x" with the type text.
func (s *slot) bind(find func(name string) (int, error)) (err error) {
	s.index, err = find(s.column)
	column, kind := cutType(s.column)
	if err == nil || s.convert != nil || column == s.column || column == "" {
		return err
	}
	name, optional := strings.CutSuffix(kind, "?")
	switch {
	case name != "text":
		return fmt.Errorf("unknown type %q in ${%s}: want int, number, bool, json or text; there is also %w", kind, s.column, err)
	case optional && !s.whole:
		return notWhole(column)
	}
	s.column, s.optional = column, optional
	s.index, err = find(column)
	return err
}

// dropQuotes removes the template's quotes around slot i, for a slot that writes its own quotes.
func (t *Template) dropQuotes(i int) {
	before, after := &t.slots[i].before, &t.tail
	if i+1 < len(t.slots) {
		after = &t.slots[i+1].before
	}
	*before, *after = (*before)[:len(*before)-1], (*after)[1:]
}

// append appends the payload of a row. t must be bound.
func (t *Template) append(dst []byte, cells [][]byte) (_ []byte, err error) {
	for i := range t.slots {
		s := &t.slots[i]
		var cell []byte
		if s.index < len(cells) { // a row may omit the unnamed columns at its end
			cell = cells[s.index]
		}
		if dst, err = s.append(append(dst, s.before...), cell); err != nil {
			return dst, records.CellError(s.column, cell, err)
		}
	}
	return append(dst, t.tail...), nil
}
