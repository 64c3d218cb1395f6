package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// kind is a type of TOML value, as error messages name it.
type kind string

const (
	kindString   kind = "a string"
	kindNumber   kind = "a number"
	kindFraction kind = "a fraction"
	kindBoolean  kind = "a boolean"
	kindArray    kind = "an array"
	kindTable    kind = "a table"
	kindTime     kind = "a date or time"
)

func kindOf(value any) kind {
	switch value.(type) {
	case string:
		return kindString
	case int64:
		return kindNumber
	case float64:
		return kindFraction
	case bool:
		return kindBoolean
	case []any:
		return kindArray
	case map[string]any:
		return kindTable
	}
	return kindTime
}

// shape describes the type and structure that a TOML value must have. It serves only to explain a
// file that the decoder has rejected, since the decoder's own messages name Go types.
type shape struct {
	kind kind
	want string            // describes a valid value in an error message, after the word "want"
	keys map[string]*shape // shape of each value, for a table with fixed keys
	each *shape            // shape of all elements of an array, or of a table with arbitrary keys
}

var (
	stringShape = &shape{kind: kindString, want: "a string in quotes"}

	modelShape = &shape{kind: kindTable, want: `a table, such as { tool = "curl" }`, keys: map[string]*shape{
		"tool": stringShape,
		"args": {kind: kindArray, want: `an array of strings, such as ["--model", "large"]`, each: stringShape},
		"env":  {kind: kindTable, want: `a table, such as { NAME = "value" }`, each: stringShape},
		"dir":  stringShape,
	}}
	ruleShape = &shape{kind: kindTable, want: `a rule, such as { exit = 75, reason = "rate_limited" }`, keys: map[string]*shape{
		"exit":   {kind: kindNumber, want: "an exit code from 1 to 255; write one rule for each code"},
		"stdout": stringShape,
		"stderr": stringShape,
		"reason": stringShape,
	}}
	toolShape = &shape{kind: kindTable, want: `a table, such as { command = "ask" }`, keys: map[string]*shape{
		"command":  {kind: kindString, want: "the program as one string; its arguments belong in the model's args"},
		"silent":   {kind: kindBoolean, want: "true or false, without quotes"},
		"failures": {kind: kindArray, want: `an array of rules, such as [{ exit = 75, reason = "rate_limited" }]`, each: ruleShape},
	}}
	poolShape = &shape{kind: kindArray, want: `an array of model names, such as ["first", "second"]`, each: stringShape}

	fileShape = &shape{kind: kindTable, keys: map[string]*shape{
		"models": {kind: kindTable, want: "a table for each model, such as [models.NAME]", each: modelShape},
		"tools":  {kind: kindTable, want: "a table for each tool, such as [tools.NAME]", each: toolShape},
		"pools":  {kind: kindTable, want: `a table [pools] with lines such as NAME = ["first", "second"]`, each: poolShape},
	}}
)

// deviations are the ways in which a configuration file differs from the expected structure.
type deviations struct {
	mistyped []string          // a message for each value of the wrong kind
	unknown  map[string]string // maps each unknown key to a list of the keys that are valid there
}

var bareKey = regexp.MustCompile(`^[\w-]+$`)

// tomlKey returns name as it must be written in a TOML key.
func tomlKey(name string) string {
	if bareKey.MatchString(name) {
		return name
	}
	return strconv.Quote(name)
}

// compare records how value, found under the dotted key path, differs from s.
func (d *deviations) compare(path string, value any, s *shape) {
	if got := kindOf(value); got != s.kind {
		d.mistyped = append(d.mistyped, fmt.Sprintf("%s is %s: want %s", path, got, s.want))
		return
	}
	switch value := value.(type) {
	case []any:
		for i, element := range value {
			d.compare(fmt.Sprintf("%s[%d]", path, i+1), element, s.each)
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			inner := s.each
			if inner == nil {
				inner = s.keys[strings.ToLower(name)] // the TOML decoder also ignores the case of keys
			}
			if inner == nil {
				valid := slices.Sorted(maps.Keys(s.keys))
				d.unknown[name] = strings.Join(valid[:len(valid)-1], ", ") + " or " + valid[len(valid)-1]
				continue
			}
			d.compare(strings.TrimPrefix(path+"."+tomlKey(name), "."), value[name], inner)
		}
	}
}

// explain rewrites err, the TOML decoder's error for the given file and text, in terms that the
// file's author can act on.
func explain(file string, text []byte, err error) error {
	var document map[string]any
	if syntax := toml.Unmarshal(text, &document); syntax != nil {
		return fmt.Errorf("%s: %w%s", place(file, syntax), syntax, quotingAdvice(text, syntax))
	}
	d := deviations{unknown: map[string]string{}}
	d.compare("", document, fileShape)

	var faults []error
	if unknown, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		for _, e := range unknown.Errors {
			line, _ := e.Position()
			var want string
			for _, name := range e.Key() {
				if valid, ok := d.unknown[name]; ok {
					want = ": want " + valid
				}
			}
			faults = append(faults, fmt.Errorf("%s:%d: unknown key %s%s", file, line, strings.Join(e.Key(), "."), want))
		}
	} else if len(d.mistyped) <= 1 {
		// Add the line and column only for a single error, since the decoder gives only one
		// position.
		file = place(file, err)
	}
	for _, message := range d.mistyped {
		faults = append(faults, fmt.Errorf("%s: %s", file, message))
	}
	if len(faults) == 0 {
		return fmt.Errorf("%s: %w", file, err)
	}
	return errors.Join(faults...)
}

var (
	assignedKey = regexp.MustCompile(`([\w-]+)\s*=[^=]*$`)
	bareValue   = regexp.MustCompile(`[=\[,]\s*$`)
)

// quotingAdvice returns a hint that names the key and the fix if a syntax error comes from missing
// or wrong quotes. Otherwise it returns "".
func quotingAdvice(text []byte, syntax error) string {
	e, ok := errors.AsType[*toml.DecodeError](syntax)
	if !ok {
		return ""
	}
	row, column := e.Position()
	line := strings.Split(string(text), "\n")[min(max(row-1, 0), bytes.Count(text, []byte("\n")))]
	at := min(max(column-1, 0), len(line))
	before, rest := line[:at], strings.TrimSpace(line[at:])
	switch key := assignedKey.FindStringSubmatch(before); {
	case key == nil || rest == "":
	case strings.HasSuffix(before, `\`) || rest[0] == '\\':
		return fmt.Sprintf(", in the value of %s: put a string with backslashes in single quotes", key[1])
	case bareValue.MatchString(before) && !strings.ContainsAny(rest[:1], `"'[]{},#0123456789`):
		return fmt.Sprintf(", in the value of %s: put strings in quotes, and write true and false in lower case", key[1])
	}
	return ""
}

// place returns the file's name, followed by the line and column of err if it has them.
func place(file string, err error) string {
	if e, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, column := e.Position()
		return fmt.Sprintf("%s:%d:%d", file, line, column)
	}
	return file
}
