package house_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// frozenMark is the phrase by which a package comment says that the package is no API.
const frozenMark = "exported only for compatibility"

// Every exported name is permanent once it is released. So a package with frozenMark may export
// only the names in exports_released.txt, which never grows, and those in exports_added.txt.
func TestCompatibilityPackagesGainNoExports(t *testing.T) {
	allowed, frozen := map[string]bool{}, map[string]bool{}
	released := linesOf(t, "testdata/exports_released.txt")
	require.Equal(t, 472, len(released), "add new names to exports_added.txt instead")
	for _, name := range released {
		pkg, _, _ := strings.Cut(name, ".")
		allowed[name], frozen[pkg] = true, true
	}
	for _, line := range linesOf(t, "testdata/exports_added.txt") {
		names, reason, _ := strings.Cut(line, ":")
		assert.NotEmpty(t, strings.TrimSpace(reason), "%s needs a reason, after a colon", names)
		for name := range strings.FieldsSeq(names) {
			allowed[name] = true
		}
	}
	exports := map[string][]string{}
	for _, name := range files(t, true) {
		if strings.HasSuffix(name, "_test.go") || strings.Contains(name, "testdata/") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		require.NoError(t, err)
		pkg := path.Dir(name)
		frozen[pkg] = frozen[pkg] || strings.Contains(strings.Join(strings.Fields(f.Doc.Text()), " "), frozenMark)
		exports[pkg] = append(exports[pkg], exportsOf(f)...)
	}
	unused := maps.Clone(allowed)
	for pkg, names := range exports {
		for _, name := range names {
			name = pkg + "." + name
			delete(unused, name)
			if frozen[pkg] && !allowed[name] {
				t.Errorf("new export %s: put it under internal/, or list it with a reason in internal/testrig/house/testdata/exports_added.txt", name)
			}
		}
	}
	assert.Empty(t, slices.Sorted(maps.Keys(unused)), "these names are listed, but not exported")
}

func TestExportsOfFindsEveryKindOfName(t *testing.T) {
	f, err := parser.ParseFile(token.NewFileSet(), "", `package p
const A, b = 1, 2
var C int
func D() { type Local struct{ X int } }
type E[T any] struct { F, g int; *other.H; Nested struct{ I int } }
func (*E[T]) J() {}
type K interface { L(Parameter int); m() }
type n struct{ O int }
func (n) P() {}`, 0)
	require.NoError(t, err)
	require.Equal(t, strings.Fields("A C D E E.F E.H E.Nested E.I E.J K K.L"), exportsOf(f))
}

// linesOf returns the lines of a file, without comments and empty lines.
func linesOf(t *testing.T, name string) (lines []string) {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}

// exportsOf returns the exported names of a file. A method or field follows the name of its type.
func exportsOf(f *ast.File) (names []string) {
	add := func(parts ...string) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !ast.IsExported(part) }) {
			names = append(names, strings.Join(parts, "."))
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil {
				add(n.Name.Name)
			} else {
				add(typeName(n.Recv.List[0].Type), n.Name.Name)
			}
		case *ast.ValueSpec:
			for _, name := range n.Names {
				add(name.Name)
			}
		case *ast.TypeSpec:
			add(n.Name.Name)
			for _, member := range membersOf(n.Type) {
				add(n.Name.Name, member)
			}
		default:
			return true
		}
		return false
	})
	return names
}

// membersOf returns the names of the fields or interface methods of a type, including nested ones.
func membersOf(typ ast.Expr) (names []string) {
	ast.Inspect(typ, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncType:
			return false
		case *ast.Field:
			if len(n.Names) == 0 {
				names = append(names, typeName(n.Type))
			}
			for _, name := range n.Names {
				names = append(names, name.Name)
			}
			return len(n.Names) > 0 && n.Names[0].IsExported()
		}
		return true
	})
	return names
}

// typeName returns the name of a receiver's or embedded field's type.
func typeName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.StarExpr:
		return typeName(e.X)
	case *ast.IndexExpr:
		return typeName(e.X)
	case *ast.IndexListExpr:
		return typeName(e.X)
	}
	return ""
}
