// Package config reads and validates fleet's configuration: models, the tools that call them, and
// pools of interchangeable models. It classifies a tool's failures by rules, and checks the
// prerequisites of an attempt. It starts no process.
package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/pelletier/go-toml/v2"

	"github.com/fdengine/fullduplex/cluster/policy"
)

// Config is a configuration file.
type Config struct {
	Models map[string]*Model   `toml:"models"`
	Pools  map[string][]string `toml:"pools"` // model names, by pool name
	Tools  map[string]*Tool    `toml:"tools"`
}

// Model is one of the interchangeable alternatives that fleet can run, such as one server or
// account. It is a command-line tool with its arguments, environment and working directory.
type Model struct {
	Name string            `toml:"-"`
	Tool string            `toml:"tool"`
	Args []string          `toml:"args"` // passed before the arguments from fleet's command line
	Env  map[string]string `toml:"env"`
	Dir  string            `toml:"dir"` // the tool's working directory; empty means fleet's own

	Runs *Tool `toml:"-"` // the definition of the tool named by Tool; nil if it is undefined
}

// Load reads and parses a configuration file. The error joins all the problems found.
func Load(file string) (*Config, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, fmt.Errorf("%s is UTF-16 or binary; save it as UTF-8", file)
	}
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	c := new(Config)
	if err := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(c); err != nil {
		return nil, explain(file, text, err)
	}
	if err := c.resolve(); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

// resolve merges in the built-in tools, compiles the failure rules, and links each model to its
// tool.
func (c *Config) resolve() error {
	if c.Tools == nil {
		c.Tools = map[string]*Tool{}
	}
	for name, known := range builtin() {
		if own := c.Tools[name]; own != nil {
			known = own.mergedWith(known)
		}
		c.Tools[name] = known
	}
	var faults []error
	for _, name := range slices.Sorted(maps.Keys(c.Tools)) {
		t := c.Tools[name]
		if t.Command == "" {
			t.Command = name
		}
		if err := t.compile(); err != nil {
			faults = append(faults, fmt.Errorf("tool %s: %w", name, err))
		}
	}
	for name, m := range c.Models {
		m.Name, m.Runs = name, c.Tools[m.Tool]
	}
	return errors.Join(faults...)
}

// ErrNoPool matches the error for a pool that is not defined.
var ErrNoPool = errors.New("no such pool")

// Pool returns the interchangeable models (tool invocations) in the named pool. The error joins
// every problem that would prevent one of them from running.
func (c *Config) Pool(name string) ([]*Model, error) {
	members, ok := c.Pools[name]
	if !ok {
		return nil, fmt.Errorf("pool %q: %w: configured pools are %q", name, ErrNoPool, c.Names())
	}
	var models []*Model
	var faults []error
	for i, member := range members {
		m := c.Models[member]
		switch {
		case slices.Contains(members[:i], member):
			faults = append(faults, fmt.Errorf("model %q is listed twice: remove one", member))
		case m == nil:
			faults = append(faults, fmt.Errorf("model %q is not defined in [models]: add a table [models.%s]", member, tomlKey(member)))
		default:
			if err := m.Ready(); err != nil {
				faults = append(faults, err)
			}
			models = append(models, m)
		}
	}
	if len(members) == 0 {
		faults = append(faults, policy.ErrNoMembers)
	}
	for i, err := range faults {
		faults[i] = fmt.Errorf("pool %q: %w", name, err)
	}
	return models, errors.Join(faults...)
}

// Names returns the sorted names of all pools.
func (c *Config) Names() []string { return slices.Sorted(maps.Keys(c.Pools)) }

// Check validates every pool and model, and returns all errors, joined.
func (c *Config) Check() error {
	var faults []error
	used := map[string]bool{}
	for _, name := range c.Names() {
		_, err := c.Pool(name)
		faults = append(faults, err)
		for _, member := range c.Pools[name] {
			used[member] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Models)) {
		if !used[name] {
			faults = append(faults, c.Models[name].Ready())
		}
	}
	return errors.Join(faults...)
}
