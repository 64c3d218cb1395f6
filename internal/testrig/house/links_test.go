package house_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeFence   = regexp.MustCompile("(?s)```.*?```")
	codeSpan    = regexp.MustCompile("`[^`]*`")
	link        = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\pL\d _-]`)
)

// anchors returns the fragment of each heading of a document.
func anchors(text string) (out []string) {
	for _, m := range heading.FindAllStringSubmatch(codeFence.ReplaceAllString(text, ""), -1) {
		out = append(out, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return out
}

func TestRelativeLinksResolve(t *testing.T) {
	texts := documents(t)
	for name, text := range texts {
		prose := codeSpan.ReplaceAllString(codeFence.ReplaceAllString(text, ""), "")
		for _, m := range link.FindAllStringSubmatch(prose, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			target := name
			file, fragment, _ := strings.Cut(m[1], "#")
			if file != "" {
				target = filepath.Join(filepath.Dir(name), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to a missing file: %s", name, m[1])
			} else if fragment != "" && !slices.Contains(anchors(texts[target]), fragment) {
				t.Errorf("%s links to a missing heading: %s", name, m[1])
			}
		}
	}
}

// docs/README.md lists every page of the manual.
func TestEveryPageIsListed(t *testing.T) {
	texts := documents(t)
	docs := filepath.Join(root, "docs") + string(filepath.Separator)
	for name := range texts {
		page, inManual := strings.CutPrefix(name, docs)
		if inManual && page != "README.md" && !strings.Contains(texts[docs+"README.md"], "("+filepath.ToSlash(page)) {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}
