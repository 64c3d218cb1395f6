package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/fdengine/fullduplex/redis/internal/command"
)

// method describes one generated method. Its fields hold fragments of Go source.
type method struct {
	name, params, doc string
	command, encode   string
	decoder, result   string
	direct            string // the directForm of the reply
	stringArgs        string // the arguments for enqueueStrings; empty if the method cannot use it
	pipelined         bool
}

var (
	row      = regexp.MustCompile(`^(\w+)\((.*)\) (\w+)((?: \+bytes| \+alone)*) = (\S+)(.*?)\t(.+)$`)
	argument = regexp.MustCompile(`^(#?)(?:(\w+):)?([a-z][\w,]*)([?*]?)$`)

	// encoders maps a parameter type to the typedCall method that encodes it by default.
	encoders = map[string]string{
		"string": "str", "[]string": "strs", "int64": "int", "uint64": "uint", "float64": "float",
		"V": "value", "[]V": "values", "map[string]V": "pairs",
	}
	directForms = map[string]string{"text": "directText", "textBytes": "directBytes"}
	valueType   = regexp.MustCompile(`\bV\b`)
)

// parse reads the rows of one command group. The header of commands.txt describes their syntax.
func parse(rows string, resultTypes map[string]string) (methods []method, err error) {
	for line := range strings.Lines(strings.ReplaceAll(rows, "\n\t", "\t")) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		f := row.FindStringSubmatch(line)
		if f == nil || command.Table[f[5]] == nil || resultTypes[f[3]] == "" {
			return nil, fmt.Errorf("bad syntax, unknown command or unknown decoder: %s", line)
		}
		name := f[1]
		params := f[2]
		decoder := f[3]
		flags := f[4]
		arguments := f[6]
		add := func(suffix, value, doc string) {
			m := method{name: name + suffix, params: valueType.ReplaceAllString(params, value), doc: doc, command: f[5], decoder: decoder}
			if resultTypes[decoder+suffix] != "" {
				m.decoder += suffix
			}
			m.result, m.pipelined = resultTypes[m.decoder], !strings.Contains(flags, "+alone")
			m.direct = cmp.Or(directForms[m.decoder], "keepFrame")
			m.stringArgs = stringArgs(m.command, arguments, paramTypes(m.params))
			m.encode = "(" + m.direct + ")"
			for arg := range strings.FieldsSeq(arguments) {
				m.encode += encode(arg, paramTypes(params), suffix)
			}
			methods = append(methods, m)
		}
		add("", "string", f[7])
		if strings.Contains(flags, "+bytes") {
			add("Bytes", "[]byte", "is like [Client."+name+"] for []byte values.")
		}
	}
	return methods, nil
}

// paramTypes maps the names in a Go parameter list to their types.
func paramTypes(params string) map[string]string {
	types, last := map[string]string{}, ""
	for _, param := range slices.Backward(strings.Split(params, ", ")) {
		name, typ, _ := strings.Cut(param, " ")
		last = cmp.Or(strings.Replace(typ, "...", "[]", 1), last)
		types[name] = last
	}
	return types
}

// encode returns Go source for the chained calls that append one argument of a commands.txt row to
// the request.
func encode(arg string, types map[string]string, suffix string) (calls string) {
	f := argument.FindStringSubmatch(arg)
	if f == nil {
		return fmt.Sprintf(".str(%q)", arg)
	}
	counted := f[1] != ""
	name := f[3]
	ifEmpty := f[4]
	typ := types[name]
	if ifEmpty == "?" {
		calls = ".skipEmpty(len(" + name + "))"
	} else if ifEmpty == "" && strings.Contains(typ, "[") {
		calls = ".nonEmpty(len(" + name + "))"
	}
	if counted {
		calls += ".count(len(" + name + "))"
	}
	encoder := cmp.Or(f[2], encoders[typ])
	if encoder == "" && typ != "" {
		encoder = strings.ToLower(typ[:1]) + typ[1:]
	}
	if valueType.MatchString(typ) {
		encoder += suffix
	}
	return calls + "." + encoder + "(" + name + ")"
}

// stringArgs returns the arguments of a commands.txt row as a Go argument list, if the command is plain
// and each argument is a literal or a string that is sent as it is. Otherwise it returns "".
func stringArgs(name, arguments string, types map[string]string) string {
	var list []string
	for arg := range strings.FieldsSeq(arguments) {
		switch {
		case !argument.MatchString(arg):
			list = append(list, strconv.Quote(arg))
		case types[arg] == "string":
			list = append(list, arg)
		default:
			return ""
		}
	}
	words := 1 + strings.Count(name, "|") + len(list)
	if !command.Entries[name].PlainWith(int32(words)) {
		return ""
	}
	return strings.Join(list, ", ")
}
