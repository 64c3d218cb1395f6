package main

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/framework"
)

func TestHelpNamesEachFrameworkAndItsParameters(t *testing.T) {
	t.Parallel()
	_, root, _ := jobsub("", "--help")
	_, help, _ := jobsub("", "submit", "--help")
	_, _, refusal := jobsub("", "submit", "--dry-run", "--to", "redis://127.0.0.1:1?unknown=q")
	for _, f := range framework.All {
		require.Contains(t, root, f.Key+"=")
		require.Regexp(t, `The targets? .*\b`+f.Key+"=", help)
		require.Regexp(t, `for the queue of a framework,.* `+f.Key+`\b`, refusal)

		row := regexp.MustCompile(`(?m)^    ` + f.Title + `  .*`).FindString(help)
		var shown []string
		for _, m := range regexp.MustCompile(`(\w+)=`).FindAllStringSubmatch(row, -1) {
			shown = append(shown, m[1])
		}
		require.ElementsMatch(t, f.Parameters(), shown, f.Title)
	}
}
