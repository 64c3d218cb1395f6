package house_test

import (
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var parsedPackages map[string]*doc.Package // caches publicPackages; unguarded, because its callers are not parallel

// publicPackages returns the parsed documentation of each importable package, by directory.
func publicPackages(t *testing.T) map[string]*doc.Package {
	if parsedPackages != nil {
		return parsedPackages
	}
	set, byDir := token.NewFileSet(), map[string][]*ast.File{}
	for _, name := range files(t, true) {
		dir := path.Dir(name)
		if strings.HasSuffix(name, "_test.go") || slices.Contains(strings.Split(dir, "/"), "internal") {
			continue // test files and internal packages have no public doc comments
		}
		f, err := parser.ParseFile(set, filepath.Join(root, name), nil, parser.ParseComments)
		require.NoError(t, err)
		if f.Name.Name != "main" {
			byDir[dir] = append(byDir[dir], f)
		}
	}
	packages := map[string]*doc.Package{}
	for dir, parsed := range byDir {
		p, err := doc.NewFromFiles(set, parsed, dir, doc.AllDecls)
		require.NoError(t, err)
		packages[dir] = p
	}
	require.Contains(t, packages, "beanstalkd")
	parsedPackages = packages
	return packages
}

// comments returns the comments of a package and of its exported declarations.
func comments(p *doc.Package) []string {
	texts := []string{p.Doc}
	funcs := p.Funcs
	values := slices.Concat(p.Consts, p.Vars)
	for _, typ := range p.Types {
		funcs, values = slices.Concat(funcs, typ.Funcs), slices.Concat(values, typ.Consts, typ.Vars)
		if token.IsExported(typ.Name) {
			funcs, texts = append(funcs, typ.Methods...), append(texts, typ.Doc)
		}
	}
	for _, f := range funcs {
		if token.IsExported(f.Name) {
			texts = append(texts, f.Doc)
		}
	}
	for _, v := range values {
		if slices.ContainsFunc(v.Names, token.IsExported) {
			texts = append(texts, v.Doc)
		}
	}
	return texts
}

// findsSnippets returns a function that reports whether some Go file contains a snippet, which must
// be normalized by bare.
func findsSnippets(t *testing.T) func(snippet string) bool {
	var sources []string
	for _, name := range files(t, true) {
		b, err := os.ReadFile(filepath.Join(root, name))
		require.NoError(t, err)
		sources = append(sources, string(b))
	}
	return func(snippet string) bool {
		// bare is slow under the race detector, so call it only on files that contain the snippet's
		// longest line.
		var longest string
		for line := range strings.SplitSeq(snippet, "\n") {
			line = strings.TrimPrefix(line, "func (")
			if len(line) > len(longest) {
				longest = line
			}
		}
		return slices.ContainsFunc(sources, func(source string) bool {
			return strings.Contains(source, longest) && strings.Contains(bare(source), snippet)
		})
	}
}

// Like the snippets of the manual, those in doc comments are copied from an example or a test.
func TestDocCommentSnippetsCompile(t *testing.T) {
	compiles := findsSnippets(t)
	isGo := regexp.MustCompile(`:=|\w\.\w+[({]`).MatchString // other blocks are tables, grammars and commands
	for dir, p := range publicPackages(t) {
		for _, text := range comments(p) {
			for _, block := range p.Parser().Parse(text).Content {
				if code, ok := block.(*comment.Code); ok && isGo(code.Text) && !compiles(bare(code.Text)) {
					t.Errorf("%s has code that no example or test has:\n%s", dir, code.Text)
				}
			}
		}
	}
}

// declares reports whether go doc finds name, or its method or field member, in p.
func declares(p *doc.Package, name, member string) bool {
	funcs, values := p.Funcs, slices.Concat(p.Consts, p.Vars)
	for _, typ := range p.Types {
		funcs, values = slices.Concat(funcs, typ.Funcs), slices.Concat(values, typ.Consts, typ.Vars)
		if typ.Name == name {
			found := member == "" || slices.ContainsFunc(typ.Methods, func(f *doc.Func) bool { return f.Name == member })
			ast.Inspect(typ.Decl, func(n ast.Node) bool {
				if field, ok := n.(*ast.Field); ok {
					found = found || slices.ContainsFunc(field.Names, func(id *ast.Ident) bool { return id.Name == member })
				}
				return !found
			})
			return found
		}
	}
	return member == "" && (slices.ContainsFunc(funcs, func(f *doc.Func) bool { return f.Name == name }) ||
		slices.ContainsFunc(values, func(v *doc.Value) bool { return slices.Contains(v.Names, name) }))
}

func TestDocLinksResolve(t *testing.T) {
	packages, byName := publicPackages(t), map[string]*doc.Package{}
	for _, p := range packages {
		byName[p.Name] = p
	}
	link := regexp.MustCompile(`(?:^|[\s(])\[\*?(?:([a-z]\w*)\.)?([A-Z]\w*[a-z]\w*)(?:\.(\w+))?\]`)
	for dir, p := range packages {
		for _, text := range comments(p) {
			for _, m := range link.FindAllStringSubmatch(text, -1) {
				target := p
				if m[1] != "" {
					target = byName[m[1]] // nil for a package of another project
				}
				if target != nil && !declares(target, m[2], m[3]) {
					t.Errorf("%s: go doc does not find %s", dir, strings.TrimLeft(m[0], " \n\t("))
				}
			}
		}
	}
}

// go doc shows no fields or methods of an alias, nor the methods that a struct gets by embedding one.
func TestAliasesDoNotHideDocumentation(t *testing.T) {
	withoutExports := []string{"blockedHook", "loneHook", "optionsHook", "primaryHistory", "rootsHook"} // these have nothing to document
	for dir, p := range publicPackages(t) {
		private := map[string]bool{}
		for _, typ := range p.Types {
			spec := typ.Decl.Specs[0].(*ast.TypeSpec)
			if target, ok := spec.Type.(*ast.SelectorExpr); ok && spec.Assign.IsValid() {
				link := "[" + target.X.(*ast.Ident).Name + "." + target.Sel.Name + "]"
				private[typ.Name] = !token.IsExported(typ.Name)
				if !private[typ.Name] && !strings.Contains(typ.Doc, link) {
					t.Errorf("%s: the comment of the alias %s must link to %s", dir, typ.Name, link)
				}
			}
		}
		for _, typ := range p.Types {
			fields, ok := typ.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType)
			if !ok || !token.IsExported(typ.Name) {
				continue
			}
			for _, field := range fields.Fields.List {
				embedded := field.Type
				if star, ok := embedded.(*ast.StarExpr); ok {
					embedded = star.X
				}
				if id, ok := embedded.(*ast.Ident); ok && field.Names == nil && private[id.Name] && !slices.Contains(withoutExports, id.Name) {
					t.Errorf("%s: %s embeds the private alias %s; declare its methods", dir, typ.Name, id.Name)
				}
			}
		}
	}
}

// If a struct embeds error, or a variable is declared as "error = ...", go doc takes error for one of
// the package's types. It then lists no function that returns an error as a constructor.
func TestDocListsConstructors(t *testing.T) {
	for dir, name := range map[string]string{"fdengine": "Engine", "pool": "Pool", "redis": "Client", "beanstalkd": "Client", "jobs": "Client"} {
		types := publicPackages(t)[dir].Types
		typ := types[slices.IndexFunc(types, func(typ *doc.Type) bool { return typ.Name == name })]
		require.True(t, slices.ContainsFunc(typ.Funcs, func(f *doc.Func) bool { return f.Name == "New" }), dir)
	}
}
