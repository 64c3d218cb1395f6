package redis

import (
	"context"
	"encoding"
	"reflect"
	"strconv"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// opScriptArgs is a command descriptor without a command name. It is used only to encode the
// arguments of a script.
var opScriptArgs = &opcode{entry: command.Entries["EVALSHA"]}

// RunScript runs a script by its digest, or by its source if the server lacks it. Arguments and
// result are those of Eval. On a Conn or custom Doer it always sends the source.
//
// A script can return NOSCRIPT itself, and must not be run again because of that. RunScript
// therefore checks in the same transaction whether the server has the script, unless the script is
// ReadOnly, AllowReplay or RefusedWhole. Through a proxy that would disconnect at that check, it
// always sends the source.
func (c *commands) RunScript(ctx context.Context, s *Script, keys []string, args ...any) (Reply, error) {
	if c.shared == nil {
		return invoke(ctx, c, s.bySource(s.opcode().begin(keepFrame), keys, args), (*decoder).reply)
	}
	encoded := opScriptArgs.begin(keepFrame).scalars(args)
	defer encoded.release()
	if encoded.invalid != nil {
		return Reply{}, encoded.invalid
	}

	cmd := s.beginCall(opEVALSHA, opEVALSHARO, s.digest, keys, argRoom{bytes: len(encoded.cmd.args.Enc)})
	cmd.args.N += encoded.cmd.args.N
	cmd.args.Enc = append(cmd.args.Enc, encoded.cmd.args.Enc...)
	if err := c.shared.evalScript(ctx, s, c.settings, cmd.built()); err != nil {
		return Reply{}, err
	}
	if r := resp.NewReader(cmd.reply); r.Null() {
		return Reply{}, Nil
	}
	return Reply{cmd.reply}, nil
}

// RunScript queues [Client.RunScript]. It sends the source, because a retry after NOSCRIPT would
// run out of order.
func (p *Pipeline) RunScript(s *Script, keys []string, args ...any) *Result[Reply] {
	return enqueue(p, s.bySource(s.opcode().beginIn(p, keepFrame), keys, args), (*decoder).reply)
}

// opcode returns the descriptor of the command that runs the script's source: EVAL or EVAL_RO.
func (s *Script) opcode() *opcode {
	if s.read {
		return opEVALRO
	}
	return opEVAL
}

func (s *Script) bySource(c *typedCall, keys []string, args []any) *typedCall {
	c.str(s.source).count(len(keys)).strs(keys).scalars(args)
	c.cmd.WithClass(s.class)
	return c
}

// scalars copies the arguments of a script. It calls none of their methods, so they do not escape.
func (c *typedCall) scalars(args []any) *typedCall {
	for i, arg := range args {
		_, duration := arg.(time.Duration) // rejected, because only the script knows which unit it expects
		_, marshaler := arg.(encoding.BinaryMarshaler)
		switch v := reflect.ValueOf(arg); {
		case marshaler: // rejected, because Cmd.Args would send its marshaled form, not its underlying value
			c.reject("argument " + strconv.Itoa(i+1) + " has a MarshalBinary method: pass its bytes or text")
		case v.Kind() == reflect.String:
			c.str(v.String())
		case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
			c.cmd.args.Enc = resp.AppendBulk(c.next(v.Len()), v.Bytes())
		case v.CanInt() && !duration:
			c.int(v.Int())
		case v.CanUint():
			c.uint(v.Uint())
		case v.Kind() == reflect.Float32:
			var digits [64]byte
			c.cmd.args.Enc = resp.AppendBulk(c.next(0), strconv.AppendFloat(digits[:0], v.Float(), 'f', -1, 32))
		case v.CanFloat():
			c.float(v.Float())
		case v.Kind() == reflect.Bool:
			c.flag("1", v.Bool()).flag("0", !v.Bool())
		default:
			c.reject("argument " + strconv.Itoa(i+1) + " is not a string, []byte, plain number or bool")
		}
	}
	return c
}

// evalScript runs cmd, the EVALSHA of s, as one call.
func (c *Client) evalScript(ctx context.Context, s *Script, o CallOptions, cmd *Cmd) error {
	o.apply(cmd)
	call := c.begin(cmd)
	return c.hooks.newCall(cmd).run(ctx, &call, func(ctx context.Context) error { return c.dispatchScript(ctx, &call, s, cmd) })
}

// FunctionListQuery holds the options of FunctionList.
type FunctionListQuery struct {
	LibraryNamePattern string // a glob pattern; empty: all
	WithCode           bool
}

func (c *typedCall) functionListQuery(q FunctionListQuery) *typedCall {
	return c.strOption("LIBRARYNAME", q.LibraryNamePattern).flag("WITHCODE", q.WithCode)
}

// Library describes an installed function library.
type Library struct {
	Name, Engine string
	Functions    []Function
	Code         string // the source code; set only with FunctionListQuery.WithCode
}

func (d *decoder) libraries() []Library { return decodeList(d, (*decoder).library) }

func (d *decoder) library() (v Library) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "library_name":
			v.Name = d.text()
		case "engine":
			v.Engine = d.text()
		case "functions":
			v.Functions = d.functions()
		case "library_code":
			v.Code = d.text()
		default:
			return false
		}
		return true
	})
	return v
}

// Function describes a function of a Library.
type Function struct {
	Name, Description string
	Flags             []string
}

func (d *decoder) functions() []Function { return decodeList(d, (*decoder).function) }

func (d *decoder) function() (v Function) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "name":
			v.Name = d.text()
		case "description":
			v.Description = d.text()
		case "flags":
			v.Flags = d.texts()
		default:
			return false
		}
		return true
	})
	return v
}

// FunctionStats describes a server's function engines and its running function.
type FunctionStats struct {
	Engines []FunctionEngine
	Running RunningFunction // zero if none is running
}

func (d *decoder) functionStats() (v FunctionStats) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "engines":
			v.Engines = d.functionEngines()
		case "running_script":
			v.Running = d.runningFunction()
		default:
			return false
		}
		return true
	})
	return v
}

// FunctionEngine counts the libraries and functions that are installed for one language.
type FunctionEngine struct {
	Language                       string
	LibrariesCount, FunctionsCount int64
}

func (d *decoder) functionEngines() []FunctionEngine {
	return decodePairs(d, (*decoder).functionEngine)
}

func (d *decoder) functionEngine() (v FunctionEngine) {
	v.Language = d.text()
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "libraries_count":
			v.LibrariesCount = d.int()
		case "functions_count":
			v.FunctionsCount = d.int()
		default:
			return false
		}
		return true
	})
	return v
}

// RunningFunction describes the function that keeps a server busy.
type RunningFunction struct {
	Name     string
	Command  []string
	Duration time.Duration
}

func (d *decoder) runningFunction() (v RunningFunction) {
	d.fields(func(name []byte) bool {
		switch string(name) {
		case "name":
			v.Name = d.text()
		case "command":
			v.Command = d.texts()
		case "duration_ms":
			v.Duration = d.elapsed()
		default:
			return false
		}
		return true
	})
	return v
}
