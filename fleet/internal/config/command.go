package config

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Ready returns an error if the program that m runs cannot be started: the configuration does not
// define that tool completely, or its executable or working directory is missing.
func (m *Model) Ready() error {
	if m.Runs == nil && m.Tool == "" {
		return fmt.Errorf(`model %q: the key tool is missing: set it to "curl" or to a name in [tools]`, m.Name)
	}
	if m.Runs == nil {
		return fmt.Errorf("model %q: tool %q is not defined in [tools]: add a table [tools.%s]", m.Name, m.Tool, tomlKey(m.Tool))
	}
	if m.Dir != "" {
		if info, err := os.Stat(m.Dir); err != nil {
			return fmt.Errorf("model %q: dir: %w: create it, or correct models.%s.dir, in which ~ and $NAME are not expanded", m.Name, err, tomlKey(m.Name))
		} else if !info.IsDir() {
			return fmt.Errorf("model %q: dir: %s is not a directory: correct models.%s.dir", m.Name, m.Dir, tomlKey(m.Name))
		}
	}
	if _, err := m.program(); err != nil {
		return fmt.Errorf("model %q: tool %q: %w: install it, or correct tools.%s.command", m.Name, m.Tool, err, tomlKey(m.Tool))
	}
	if m.Runs.Silent == nil {
		return fmt.Errorf("model %q: tools.%s.silent is missing. With silent = true, fleet waits for the tool however long it prints nothing. "+
			"With silent = false, fleet kills a tool that prints nothing for 3 s and runs the next model, which repeats any work done so far",
			m.Name, tomlKey(m.Tool))
	}
	return nil
}

// Command returns the command that runs m with args appended, as a shell in m.Dir would start it.
func (m *Model) Command(args []string) *exec.Cmd {
	c := &exec.Cmd{Args: slices.Concat([]string{m.Runs.Command}, m.Args, args), Dir: m.Dir, Env: os.Environ()}
	c.Path, c.Err = m.program()
	if dir, err := m.workingDir(); err == nil {
		c.Env = append(c.Env, "PWD="+dir)
	}
	for name, value := range m.Env {
		c.Env = append(c.Env, name+"="+value)
	}
	return c
}

// workingDir returns the absolute path of the directory that the tool runs in. Like a shell's PWD,
// it leaves symbolic links unresolved, unless m.Dir contains "..".
func (m *Model) workingDir() (string, error) {
	dir, err := filepath.Abs(m.Dir)
	if err != nil || !strings.Contains(m.Dir, "..") {
		return dir, err
	}
	if filepath.IsAbs(m.Dir) {
		return filepath.EvalSymlinks(m.Dir)
	}
	start, err := os.Getwd()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(start + string(filepath.Separator) + m.Dir)
}

// program returns the path of the tool's executable, absolute or relative to m.Dir. A bare name is
// looked up in the model's PATH and then in fleet's. Relative entries of PATH are also relative to
// m.Dir.
func (m *Model) program() (string, error) {
	name := m.Runs.Command
	if filepath.Base(name) != name {
		return name, m.executable(name)
	}
	for _, dir := range slices.Concat(filepath.SplitList(m.Env["PATH"]), filepath.SplitList(os.Getenv("PATH"))) {
		if path := within(dir, name); m.executable(path) == nil {
			return path, nil
		}
	}
	return "", &exec.Error{Name: name, Err: exec.ErrNotFound}
}

func (m *Model) executable(path string) error {
	if !filepath.IsAbs(path) {
		path = within(m.Dir, path)
	}
	_, err := exec.LookPath(path)
	return err
}

// within joins dir and name. Unlike filepath.Join it keeps "./", which marks a name as a path, and
// "..", whose meaning depends on symbolic links.
func within(dir, name string) string {
	const separator = string(filepath.Separator)
	return strings.TrimSuffix(cmp.Or(dir, "."), separator) + separator + name
}
