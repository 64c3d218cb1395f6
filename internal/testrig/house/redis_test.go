package house_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// redisFiles parses the hand-written files of package redis, by name.
func redisFiles(t *testing.T) map[string]*ast.File {
	parsed := map[string]*ast.File{}
	for _, name := range files(t, false) {
		if base := filepath.Base(name); name == "redis/"+base && !strings.HasSuffix(base, "_test.go") {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, name), nil, parser.ParseComments)
			require.NoError(t, err)
			if !ast.IsGenerated(f) {
				parsed[base] = f
			}
		}
	}
	require.Contains(t, parsed, "dispatch.go")
	return parsed
}

func layerOf(file string) string {
	layer, _, _ := strings.Cut(strings.TrimSuffix(file, ".go"), "_")
	return layer
}

func TestRedisFilesAreNamedByLayer(t *testing.T) {
	layers := strings.Fields(`doc errors options url cmd node cluster dispatch conn intercept client
subscription consumer worker producer pipeline typed`)
	for name := range redisFiles(t) {
		require.Contains(t, layers, layerOf(name), "%s: see docs/contributing/PATHS.md", name)
	}
	tests, err := filepath.Glob(filepath.Join(root, "redis", "*_test.go"))
	require.NoError(t, err)
	require.NotEmpty(t, tests)
	layers = append(layers, "example", "main", "rig")
	for _, name := range tests {
		require.Contains(t, layers, layerOf(filepath.Base(name)), "%s: see docs/contributing/PATHS.md", name)
	}
}

// The lower layers must not refer to Client, because calling its methods would run the interceptors
// a second time.
func TestRedisLowerLayersCannotReachInterceptors(t *testing.T) {
	for name, f := range redisFiles(t) {
		if slices.Contains([]string{"cmd", "node", "cluster"}, layerOf(name)) {
			ast.Inspect(f, func(n ast.Node) bool {
				if id, ok := n.(*ast.Ident); ok && slices.Contains([]string{"Client", "handle", "hooks"}, id.Name) {
					t.Errorf("%s refers to %s", name, id.Name)
				}
				return true
			})
		}
	}
}

// Outside dispatch.go, only the listed functions may check whether the client is in cluster mode.
func TestRedisChecksClusterModeOnlyInListedFunctions(t *testing.T) {
	want := []string{
		"client.go Engine", "client.go MasterAt", // their results depend on the mode by definition
		"node_read.go forReplicas", "node_replicas.go connect", // cluster replicas have additional rules
		"producer.go validateFor",       // in a cluster, a producer's deduplication keys must be in the slot of its queue's key
		"producer_script.go checkSlots", // and so must the keys of its script
		"worker_dead.go isSharded",      // and a worker's dead letters
	}
	selects := func(e ast.Node, field string) bool {
		s, ok := e.(*ast.SelectorExpr)
		return ok && s.Sel.Name == field
	}
	var got []string
	for name, f := range redisFiles(t) {
		for _, decl := range f.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || name == "dispatch.go" || fn.Name.Name == "newNode" || fn.Name.Name == "newRouter" {
				continue
			}
			asks := false
			ast.Inspect(fn, func(n ast.Node) bool {
				comparison, ok := n.(*ast.BinaryExpr)
				asks = asks || selects(n, "sharded") || ok && selects(comparison.X, "router")
				return !asks
			})
			if asks {
				got = append(got, name+" "+fn.Name.Name)
			}
		}
	}
	require.ElementsMatch(t, want, got, "use core.backend, or decide in dispatch.go")
}
