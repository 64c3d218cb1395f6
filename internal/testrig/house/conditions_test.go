package house_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// outcomeName matches the usual names of an error or an ok, also as a field or an element.
var outcomeName = regexp.MustCompile(`(^|\.)(ok|err\w*|\w*Err)(\[.*\])?$`)

// headerOf returns the first statement in the header of an if or switch, and what that if or switch tests.
func headerOf(n ast.Node) (init ast.Stmt, tests []ast.Expr) {
	switch s := n.(type) {
	case *ast.IfStmt:
		return s.Init, []ast.Expr{s.Cond}
	case *ast.TypeSwitchStmt:
		return s.Init, nil
	case *ast.SwitchStmt:
		if s.Tag != nil {
			return s.Init, []ast.Expr{s.Tag}
		}
		for _, clause := range s.Body.List {
			tests = append(tests, clause.(*ast.CaseClause).List...)
		}
		return s.Init, tests
	}
	return nil, nil
}

// isTestedOutcome reports whether target is an error or an ok that occurs in tests.
func isTestedOutcome(target ast.Expr, tests []ast.Expr) bool {
	name := types.ExprString(target)
	for _, test := range tests {
		for n := range ast.Preorder(test) {
			if e, ok := n.(ast.Expr); ok && types.ExprString(e) == name {
				return outcomeName.MatchString(name)
			}
		}
	}
	return false
}

// hidesAssignment reports whether n is an if or switch whose header changes a variable, other than to
// test an outcome.
func hidesAssignment(n ast.Node) bool {
	init, tests := headerOf(n)
	switch s := init.(type) {
	case *ast.IncDecStmt:
		return true
	case *ast.AssignStmt:
		return s.Tok != token.DEFINE && !slices.ContainsFunc(s.Lhs, func(e ast.Expr) bool { return isTestedOutcome(e, tests) })
	}
	return false
}

func TestConditionsOnlyTest(t *testing.T) {
	set := token.NewFileSet()
	for _, name := range files(t, true) {
		f, err := parser.ParseFile(set, filepath.Join(root, name), nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for n := range ast.Preorder(f) {
			if hidesAssignment(n) {
				t.Errorf("%s:%d: move the assignment to a line of its own", name, set.Position(n.Pos()).Line)
			}
		}
	}
}

func TestHiddenAssignmentsAreRecognized(t *testing.T) {
	for statement, want := range map[string]bool{
		"if s.open = false; !s.idle() {}":          true,
		"if n++; n > 1 {}":                         true,
		"if a {} else if n += 2; b {}":             true,
		"if n, err = f(); n > 0 {}":                true,
		"switch n = f(); { case n > 0: }":          true,
		"switch v = f(); v.(type) {}":              true,
		"if n := f(); n > 0 {}":                    false,
		"if n, err = f(); err != nil {}":           false,
		"if v, ok = m[k]; !ok {}":                  false,
		"switch r.err = f(); { case r.err == e: }": false,
	} {
		body, err := parser.ParseExpr("func() {" + statement + "}")
		require.NoError(t, err)
		require.Equal(t, want, slices.ContainsFunc(slices.Collect(ast.Preorder(body)), hidesAssignment), statement)
	}
}
