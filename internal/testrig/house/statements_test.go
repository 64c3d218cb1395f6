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

// hidesCall reports whether n is an if, switch or for whose header begins with a call, a receive or a send.
func hidesCall(n ast.Node) bool {
	init, _ := headerOf(n)
	if loop, ok := n.(*ast.ForStmt); ok {
		init = loop.Init
	}
	switch init.(type) {
	case *ast.ExprStmt, *ast.SendStmt:
		return true
	}
	return false
}

// assignsMany reports whether n assigns three or more separate values. The results of one call count as one.
func assignsMany(n ast.Node) bool {
	s, ok := n.(*ast.AssignStmt)
	return ok && len(s.Rhs) >= 3
}

// statementAdvice returns how to rewrite n if it does more than one thing, and otherwise "".
func statementAdvice(n ast.Node) string {
	switch {
	case hidesAssignment(n):
		return "move the assignment to a line of its own"
	case hidesCall(n):
		return "move the header's first statement to a line of its own"
	case assignsMany(n):
		return "assign at most two values in one statement"
	}
	return ""
}

func TestStatementsDoOneThing(t *testing.T) {
	set := token.NewFileSet()
	for _, name := range files(t, true) {
		f, err := parser.ParseFile(set, filepath.Join(root, name), nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for n := range ast.Preorder(f) {
			if advice := statementAdvice(n); advice != "" {
				t.Errorf("%s:%d: %s", name, set.Position(n.Pos()).Line, advice)
			}
		}
	}
}

func TestCompoundStatementsAreRecognized(t *testing.T) {
	for statement, want := range map[string]bool{
		"if s.open = false; !s.idle() {}":          true,
		"if n++; n > 1 {}":                         true,
		"if a {} else if n += 2; b {}":             true,
		"if n, err = f(); n > 0 {}":                true,
		"switch n = f(); { case n > 0: }":          true,
		"switch v = f(); v.(type) {}":              true,
		"if f(); a {}":                             true,
		"if a {} else if s.f(); b {}":              true,
		"if <-done; a {}":                          true,
		"if c <- 1; a {}":                          true,
		"switch f(); { case a: }":                  true,
		"switch f(); v.(type) {}":                  true,
		"for mu.Lock(); a; mu.Lock() {}":           true,
		"a, b, c = 1, 2, 3":                        true,
		"a, b, c := 1, 2, 3":                       true,
		"for i, j, k := 0, 0, 0; a; i++ {}":        true,
		"a, b = b, a":                              false,
		"a, b, err := f()":                         false,
		"for i := 0; i < n; i++ {}":                false,
		"for in.Scan() {}":                         false,
		"if n := f(); n > 0 {}":                    false,
		"if n, err = f(); err != nil {}":           false,
		"if v, ok = m[k]; !ok {}":                  false,
		"switch r.err = f(); { case r.err == e: }": false,
	} {
		body, err := parser.ParseExpr("func() {" + statement + "}")
		require.NoError(t, err)
		refused := slices.ContainsFunc(slices.Collect(ast.Preorder(body)), func(n ast.Node) bool { return statementAdvice(n) != "" })
		require.Equal(t, want, refused, statement)
	}
}
