package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// followAdvice runs a command, and then each repeat that its output and theirs advise.
func followAdvice(t *testing.T, stdin string, args []string) {
	_, _, errs := jobsub(stdin, args...)
	for _, m := range regexp.MustCompile(`repeat the command with (--.*)`).FindAllStringSubmatch(errs, -1) {
		require.Less(t, len(args), 30, errs)
		followAdvice(t, stdin, slices.Concat(args, strings.Fields(m[1])))
	}
}

func TestAdviceOnCorruptRecordsSendsEachOnce(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	r := newListRig(t)
	many := "name,n\n"
	for i := range 600 {
		many += fmt.Sprintf("ann%d,a\nZo\xeb%d,b\n", i, i)
	}
	for _, c := range []struct {
		content, flags string
		jobs           int
	}{
		{"name,n\nann,1\nZo\xeb,2\nbob,3\n", "", 3},
		{"name,n\nann,1\nZo\xeb,2\nbob,3\n", "--json --skip-corrupt", 3},
		{"name,n\nann,10\n\"two\nlines\",20\nTotal,30\nZo\xeb,5\nRené,\\N\nZo\xeb,\\N\nbob,3\n", "--quiet", 7},
		{many, "", 1200},
	} {
		for _, fromPipe := range []bool{false, true} {
			r.Text("FLUSHALL")
			stdin, input := "", namedFile(t, "t.csv", c.content)
			if fromPipe {
				stdin, input = c.content, "-"
			}
			followAdvice(t, stdin, r.args(append(strings.Fields(c.flags), "--format", "csv", input)...))

			stored := slices.Compact(slices.Sorted(strings.SplitSeq(strings.Trim(r.stored(), "[]"), " ")))
			require.Len(t, stored, c.jobs, "%.80q", c.content)
			require.Equal(t, c.jobs, jobCount(r.Redis), "%.80q", c.content)
			require.NotContains(t, r.stored(), "Ã", "a row in UTF-8 is not decoded")
		}
	}
}

func TestAdviceAfterStrictListsNoLineThatTheRestartSends(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	_, output := r.load("t.csv", "name,n\nann,1\nZo\xeb,2\nbob,3\n", "--strict")
	require.Contains(t, output, "--from-line 3")
	require.NotContains(t, output, "--only-lines")
}

func TestOnlyLinesIsChecked(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for _, flags := range [][]string{{""}, {"0"}, {"3-2"}, {"2,x"}, {"@missing"}, {"2-9223372036854775807"}, {"2", "--resume", namedFile(t, "state", "")}} {
		code, output := r.load("t.csv", "name,n\nann,1\n", append([]string{"--only-lines"}, flags...)...)
		require.Equal(t, exitFailed, code, output)
		require.Contains(t, output, "--only-lines")
		require.Zero(t, jobCount(r.Redis))
	}
}

// --encoding would garble the names of the columns, and a byte order mark overrides it.
func TestNoEncodingIsAdvisedForATableThatIsUTF8(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for _, header := range []string{"Größe,n", "\ufeffname,n", "\ufeffsep=,\nname,n"} {
		code, output := r.load("t.csv", header+"\nann,x\nZo\xeb,y\n")
		require.Equal(t, exitFailed, code, output)
		require.Contains(t, output, "not valid UTF-8")
		require.NotContains(t, output, "--encoding")
	}
}

func TestOnlyLinesDoesNotCallTheInputComplete(t *testing.T) {
	t.Parallel()
	code, output := newListRig(t).load("t.csv", "name,n\nann,1\nbob,2\n", "--only-lines", "3")
	require.Zero(t, code, output)
	require.Contains(t, output, "; only the listed lines were read\n")
}
