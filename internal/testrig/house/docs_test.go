package house_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// documents returns the text of every Markdown file, by path.
func documents(t *testing.T) map[string]string {
	texts := map[string]string{}
	require.NoError(t, filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == root:
			return err
		case d.IsDir() && (strings.HasPrefix(d.Name(), ".") || d.Name() == "dist"):
			return filepath.SkipDir
		case filepath.Ext(name) != ".md":
			return nil
		}
		b, err := os.ReadFile(name)
		texts[name] = string(b)
		return err
	}))
	require.Contains(t, texts, filepath.Join(root, "jobs", "README.md"))
	return texts
}

// bare normalizes code so that a snippet can be compared with its source. It removes indentation,
// the name and comment of a main or example function, and the expected output of an example.
func bare(code string) string {
	code = regexp.MustCompile(`(?m)^[ \t]+|[ \t]+$`).ReplaceAllString(code, "")
	code = regexp.MustCompile(`(?m)^// Output( on an empty server)?:.*\n(//.*\n)*`).ReplaceAllString(code, "")
	return regexp.MustCompile(`(?m)^(//.*\n)*func (main|Example\w*)\(`).ReplaceAllString(code, "func (")
}

// Every Go snippet in the documents must occur in an example or test, so that it compiles. So must
// the calls in the last column of the migration tables.
func TestGoSnippetsCompile(t *testing.T) {
	compiles := findsSnippets(t)
	for name, text := range documents(t) {
		var pieces []string
		for _, m := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(text, -1) {
			code := m[1]
			if strings.HasPrefix(code, "package ") { // a whole program
				code = code[strings.Index(code, "\nfunc ")+1:]
			}
			pieces = append(pieces, bare(code))
		}
		if filepath.Base(name) == "MIGRATING.md" {
			for _, m := range regexp.MustCompile(`(?m)^\|.*\| (.*) \|$`).FindAllStringSubmatch(text, -1) {
				for _, span := range regexp.MustCompile("`([^`]*\\(.*?)`").FindAllStringSubmatch(m[1], -1) {
					pieces = append(pieces, span[1])
				}
			}
		}
		for _, piece := range pieces {
			if !compiles(piece) {
				t.Errorf("%s has code that no example or test has:\n%s", name, piece)
			}
		}
	}
}

// TestGoSnippetsCompile sees only code inside a go fence, so all Go code must have one.
func TestGoSnippetsAreFenced(t *testing.T) {
	fenced := regexp.MustCompile("(?s)```go\n.*?```")
	code := regexp.MustCompile(`(?m)^[ \t]*(func [\w(].*\{|\w+(, \w+)* := .*)$`)
	for name, text := range documents(t) {
		require.Empty(t, code.FindString(fenced.ReplaceAllString(text, "")), name)
	}
}
