package playable_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/playable"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"

	// The examples use these packages. Import them so that changes to them invalidate the test cache.
	_ "github.com/fdengine/fullduplex/enqueue"
	_ "github.com/fdengine/fullduplex/redis"
	_ "github.com/fdengine/fullduplex/redis/vconn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	root = "../../.."

	// marker starts the comment with the expected output, at the end of an example. The usual "Output:"
	// would make go test run the example on the default port. In the comment, {id} stands for a random
	// job id, and lines of package log have no time.
	marker = "// Output on an empty server:\n"
)

// required lists the examples that must keep their expected output. Any other example in their
// packages runs too if it has the marker.
var required = []string{
	"redis/Example",
	"redis/ExampleOpen_counter",
	"redis/ExamplePipeline",
	"redis/ExamplePipeline_watch",
	"redis/Example_enqueue",
	"redis/Example_maybeExecuted",
	"enqueue/Example",
	"enqueue/ExampleNewSidekiq",
	"redis/vconn/Example",
	"redis/vconn/Example_transaction",
}

// markedPrograms returns the programs of the examples that have the marker, by package and name.
func markedPrograms(t *testing.T) map[string]string {
	programs := map[string]string{}
	for _, dir := range []string{"redis", "enqueue", "redis/vconn"} {
		files, err := filepath.Glob(filepath.Join(root, dir, "*example*_test.go"))
		require.NoError(t, err)
		for _, file := range files {
			examples, err := playable.Examples(file)
			require.NoError(t, err)
			for _, e := range examples {
				if strings.Contains(e.Program, marker) {
					programs[dir+"/"+e.Name] = e.Program
				}
			}
		}
	}
	return programs
}

// outputPattern returns a regular expression for the output that the comment in program expects.
func outputPattern(program string) string {
	_, comment, _ := strings.Cut(program, marker)
	var want strings.Builder
	for line := range strings.Lines(comment) {
		text, ok := strings.CutPrefix(line, "\t//")
		if !ok {
			break
		}
		want.WriteString(strings.TrimPrefix(text, " "))
	}
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(want.String()), `\{id\}`, "[0-9a-f-]{16,}") + "$"
}

var (
	defaultAddr = regexp.MustCompile(`\b(127\.0\.0\.1|localhost):6379\b`)
	// otherAddr matches the other ways in which an example names a server: a host without a port, another
	// port, a URL, or the environment.
	otherAddr = regexp.MustCompile(`localhost|\d+\.\d+\.\d+\.\d+|6379|[\w\]]:\d{4,5}\b|://[^@]|Addrs?: +"[^@]|Addrs|\bos\.`)
)

// redirect replaces the default address in program with addr. It refuses a program that might reach
// another server.
func redirect(program, addr string) (string, error) {
	if !defaultAddr.MatchString(program) {
		return "", errors.New("the example does not name 127.0.0.1:6379 or localhost:6379")
	}
	if other := otherAddr.FindString(defaultAddr.ReplaceAllString(program, "@")); other != "" {
		return "", fmt.Errorf("the example might reach another server through %q", other)
	}
	return defaultAddr.ReplaceAllLiteralString(program, addr), nil
}

// dispatcher is the source of a program that runs the example named by its argument. The %s is
// replaced by the map's entries.
const dispatcher = `package main
import ("log"; "os")
func main() {
	log.SetFlags(0)
	map[string]func(){%s}[os.Args[1]]()
}`

// build compiles all programs into one binary, and returns its path. The programs become files of
// one package, because each package that imports redis takes most of a second to compile. As a
// result, two examples cannot use the same package-level helper.
func build(t *testing.T, programs map[string]string) string {
	dir := t.TempDir()
	var files []string
	addFile := func(name, source string) {
		file := filepath.Join(dir, name+"_program.go")
		require.NoError(t, os.WriteFile(file, []byte(source), 0o600))
		files = append(files, file)
	}
	var entries strings.Builder
	for name, program := range programs {
		function := strings.ReplaceAll(name, "/", "_")
		addFile(function, strings.Replace(program, "\nfunc main() {", "\nfunc "+function+"() {", 1))
		fmt.Fprintf(&entries, "%q: %s,", name, function)
	}
	addFile("dispatcher", fmt.Sprintf(dispatcher, &entries))

	// With the same -race setting as this test, the build reuses the packages compiled for it.
	info, _ := debug.ReadBuildInfo()
	race := slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	binary := filepath.Join(dir, "examples.exe")
	args := []string{"build", fmt.Sprint("-race=", race), "-ldflags=-s -w", "-o", binary}
	out, err := exec.Command("go", append(args, files...)...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary
}

func TestExamplesPrintTheirOutput(t *testing.T) {
	programs := markedPrograms(t)
	require.Subset(t, slices.Collect(maps.Keys(programs)), required, "these examples need the comment %q", marker)
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, program := range programs {
		redirected, err := redirect(program, server.Addr())
		require.NoError(t, err, name)
		programs[name] = redirected
	}
	binary := build(t, programs)

	for _, name := range slices.Sorted(maps.Keys(programs)) {
		t.Run(name, func(t *testing.T) {
			_, err := server.Do("FLUSHALL")
			require.NoError(t, err)
			_, err = server.Do("CONFIG", "RESETSTAT")
			require.NoError(t, err)

			ctx, cancel := context.WithTimeout(t.Context(), process.Timeout)
			defer cancel()
			cmd := exec.CommandContext(ctx, binary, name)
			cmd.Env = append(os.Environ(), "GORACE=atexit_sleep_ms=0") // otherwise each run sleeps for a second
			process.KillWithParent(cmd)
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.Regexp(t, outputPattern(programs[name]), string(out))

			stats, err := server.Do("INFO", "commandstats")
			require.NoError(t, err)
			require.Regexp(t, `cmdstat_(set|incr|rpush|lpush|xadd|zincrby|publish)`, stats, "the example wrote nothing to the test's server")
		})
	}
}

func TestOutputMustMatchExactly(t *testing.T) {
	pattern := regexp.MustCompile(outputPattern("func main() {\n\t" + marker + "\t// [a.b]\n\t// {id} <nil>\n}\n\n// f is a helper.\n"))
	const id = "0123456789abcdef"
	for output, want := range map[string]bool{
		"[a.b]\n" + id + " <nil>\n":       true,
		"[a-b]\n" + id + " <nil>\n":       false,
		"[a.b]\n <nil>\n":                 false,
		"[a.b]\n":                         false,
		"more\n[a.b]\n" + id + " <nil>\n": false,
		"[a.b]\n" + id + " <nil>\nmore\n": false,
	} {
		assert.Equal(t, want, pattern.MatchString(output), "%q", output)
	}
}

func TestRedirectLeavesNoOtherAddress(t *testing.T) {
	const known = `f(Options{Addr: "127.0.0.1:6379"}, "redis://localhost:6379/0");`
	got, err := redirect(known, "test:1")
	require.NoError(t, err)
	require.Equal(t, `f(Options{Addr: "test:1"}, "redis://test:1/0");`, got)

	for _, program := range []string{
		`f(Options{})`,
		known + `f("localhost")`,
		known + `f("[::1]:6379")`,
		known + `f("127.0.0.1:26379")`,
		known + `f("cache:7000")`,
		known + `f("redis://")`,
		known + `f(Options{Addr: "cache"})`,
		known + `f(Options{Addrs: []string{"cache"}})`,
		known + `f(os.Getenv("REDIS_URL"))`,
	} {
		_, err := redirect(program, "test:1")
		assert.Error(t, err, program)
	}
}
