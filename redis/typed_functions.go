package redis

import "time"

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
	Code         string // only with WithCode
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

// FunctionStats is the result of FunctionStats.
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

// FunctionEngine counts what is installed for one language.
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
