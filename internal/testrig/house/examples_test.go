package house_test

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/playable"
)

// testSources returns the text of the test files that mention an example, in all modules, by path.
func testSources(t *testing.T) map[string]string {
	sources := map[string]string{}
	for _, name := range files(t, true) {
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		b, err := os.ReadFile(filepath.Join(root, name))
		require.NoError(t, err)
		if strings.Contains(string(b), "Example") {
			sources[name] = string(b)
		}
	}
	return sources
}

// examples returns the examples of all modules, by file and name.
func examples(t *testing.T) map[string]playable.Example {
	all := map[string]playable.Example{}
	for name := range testSources(t) {
		found, err := playable.Examples(filepath.Join(root, name))
		require.NoError(t, err)
		for _, e := range found {
			all[name+": "+e.Name] = e
		}
	}
	require.Contains(t, all, "jobs/example_test.go: ExampleWorker")
	return all
}

// compiledPackages returns an importer of the given packages. It reads their export data from the
// build cache, which is much faster than checking their source.
func compiledPackages(t *testing.T, paths ...string) types.Importer {
	list := exec.Command("go", append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...)
	list.Dir = root
	var stderr strings.Builder
	list.Stderr = &stderr
	out, err := list.Output()
	require.NoError(t, err, stderr.String())
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}

// checkProgram returns the reasons why a program would fail for a user who copies it: type errors,
// internal imports, and package-level variables that stay nil.
func checkProgram(program string, packages types.Importer) error {
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, "main.go", program, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	var faults []error
	config := types.Config{Importer: packages, Error: func(err error) { faults = append(faults, err) }}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	pkg, _ := config.Check("main", set, []*ast.File{file}, info) // config.Error gets every error
	for _, imported := range pkg.Imports() {
		if slices.Contains(strings.Split(imported.Path(), "/"), "internal") {
			faults = append(faults, fmt.Errorf("users cannot import %s", imported.Path()))
		}
	}
	assigned := assignedVariables(file, info)
	for _, name := range pkg.Scope().Names() {
		v, ok := pkg.Scope().Lookup(name).(*types.Var)
		if ok && !assigned[v] && types.AssignableTo(types.Typ[types.UntypedNil], v.Type()) {
			faults = append(faults, fmt.Errorf("%s is never set", name))
		}
	}
	return errors.Join(faults...)
}

// assignedVariables returns the variables that file initializes at package level, assigns to or takes
// the address of.
func assignedVariables(file *ast.File, info *types.Info) map[types.Object]bool {
	assigned := map[types.Object]bool{}
	for _, initializer := range info.InitOrder {
		for _, v := range initializer.Lhs {
			assigned[v] = true
		}
	}
	var targets []ast.Expr
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			targets = append(targets, n.Lhs...)
		case *ast.UnaryExpr:
			if n.Op == token.AND {
				targets = append(targets, n.X)
			}
		}
	}
	for _, target := range targets {
		if name, ok := target.(*ast.Ident); ok {
			assigned[info.Uses[name]] = true
		}
	}
	return assigned
}

// pkg.go.dev offers each example as a program, which go test does not compile.
func TestPlayableExamplesCompile(t *testing.T) {
	var paths []string
	for name, source := range testSources(t) {
		if strings.Contains(source, "\nfunc Example") {
			paths = append(paths, imports(t, name)...)
		}
	}
	packages := compiledPackages(t, paths...)
	all := examples(t)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		e := all[name]
		if e.Program == "" {
			assert.True(t, e.HasOutput, "%s is neither run nor playable: it may use no declaration of another file", name)
			continue
		}
		if err := checkProgram(e.Program, packages); err != nil {
			t.Errorf("%s: %v\nin the program\n%s", name, err, e.Program)
		}
	}
}

func TestFaultyProgramsAreRecognized(t *testing.T) {
	const internal = ours + "internal/defaults"
	packages := compiledPackages(t, "os", internal)
	for code, want := range map[string]string{
		`func main() {}; func main() {}`:                            "main redeclared",
		`import "os"; func main() {}`:                               "imported and not used",
		`func main() { n := 1 }`:                                    "declared and not used",
		`import _ "` + internal + `"; func main() {}`:               "users cannot import",
		`var c *int; func main() { print(*c) }`:                     "c is never set",
		`var c *int; func main() { print(*c); c := 1; c = c + 1 }`:  "c is never set",
		`var c *int; func main() { c = new(int); print(*c) }`:       "",
		`var c = new(int); var n int; func main() { print(*c, n) }`: "",
	} {
		err := checkProgram("package main; "+code, packages)
		if want == "" {
			assert.NoError(t, err, code)
		} else {
			assert.ErrorContains(t, err, want, code)
		}
	}
}

// Examples use default addresses, where a developer's own server may be listening. So go test must
// not run such an example, whether through an output comment or a direct call. The tests of package
// playable run these examples with another address.
func TestExamplesDoNotRunOnDefaultPorts(t *testing.T) {
	defaultPort := regexp.MustCompile(`:(6379|26379|11300|11211|9991)\b`)
	for name, e := range examples(t) {
		if e.HasOutput && defaultPort.MatchString(e.Code+e.Program) {
			t.Errorf("%s has an output comment, so go test would run it on a default port: see %splayable", name, testrig)
		}
	}
	call := regexp.MustCompile(`(?m)^[ \t].*\bExample([A-Z_]\w*)?\(\)`)
	for name, source := range testSources(t) {
		if line := call.FindString(source); line != "" {
			t.Errorf("%s calls an example: %s", name, strings.TrimSpace(line))
		}
	}
}
