package main

import (
	"bytes"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/records"
)

// listRig submits files to a list that it empties first.
type listRig struct {
	t *testing.T
	*testserver.Redis
}

func newListRig(t *testing.T) listRig {
	return listRig{t, testserver.StartRedis(t, testserver.RedisOptions{})}
}

func (r listRig) args(flags ...string) []string {
	return append([]string{"submit", "--to", "redis://" + r.Addr() + "?list=jobs"}, flags...)
}

func (r listRig) stored() string { return r.Text("LRANGE", "jobs", "0", "-1") }

func (r listRig) load(name, content string, flags ...string) (code int, output string) {
	r.Text("FLUSHALL")
	code, out, errs := jobsub("", append(r.args(flags...), namedFile(r.t, name, content))...)
	return code, errs + out
}

// A mistake is not sent, and fails every run until its own option sends exactly what was left.
func TestMistakesAreSentOnlyWithTheirOption(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	const twoQueues = `{"queue":"a","payload":1}` + "\n" + `{"queue":"b","payload":2}` + "\n"
	for _, c := range []struct {
		name, content, flags, cause, kind string // without a kind, the option is --as-is
		before, after                     int
	}{
		{"t.csv", "name,n\nann,1\nTotal,1\n", "", "totals", "", 1, 2},
		{"t.csv", "id,amount\nCustomer ID,Amount (EUR)\n1,10\n2,20\n", "", "second header", "", 0, 3},
		{"t.tsv", "id\tt\n1\t\"a\n2\tb\"\n3\tc\n", "", "stray quote", "", 1, 2},
		{"t.txt", "a\nb\rc\n", "--format lines", "carriage return", "", 1, 2},
		{"t.tsv", "id\tnote\n1\t\\N\n2\ta\n", "", "NULL", "null", 1, 2},
		{"t.csv", "id,note\n1,\x81\n2,a\n", "--encoding windows-1252", "iconv", "undefined-bytes", 1, 2},
		{"t.csv", "id\n1\n", `--payload {"id":""}`, "single quotes", "same-payload", 0, 1},
		{"t.txt", "\xff\xc3\x00\x00\n", "--format lines", "binary data", "binary", 0, 1},
		{"t.csv", "id,note\n1,\x00\x00\n", "", "binary data", "binary", 0, 1},
		{"t.ndjson", twoQueues, "", "body=job", "other-queues", 1, 2},
		{"t.ndjson", strings.Replace(twoQueues, `"queue":"a",`, "", 1), "--queue a", "body=job", "other-queues", 1, 2},
	} {
		r.Text("FLUSHALL")
		args := r.args(append(strings.Fields(c.flags), "--resume", namedFile(t, "state", ""), namedFile(t, c.name, c.content))...)
		otherKinds := slices.DeleteFunc(slices.Clone(records.Kinds), func(kind string) bool { return kind == c.kind })
		option, others := "--as-is", "--allow "+strings.Join(otherKinds, ",")
		if c.kind != "" {
			option, others = "--allow "+c.kind, others+" --as-is"
		}
		for _, flags := range []string{"", others} {
			code, _, errs := jobsub("", append(args, strings.Fields(flags)...)...)
			require.Equal(t, exitFailed, code, errs)
			require.Regexp(t, c.cause+".*"+option, errs)
			require.Equal(t, c.before, jobCount(r.Redis), errs)
		}

		code, _, errs := jobsub("", append(args, strings.Fields(option)...)...)
		require.Zero(t, code, errs)
		require.Equal(t, c.after, jobCount(r.Redis), errs)
	}
}

func TestAllowCollectsKnownKinds(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	const table = "id,note\n1,\\N\n2,\x81\n"
	code, output := r.load("t.csv", table, "--encoding", "windows-1252", "--allow", "null", "--allow", "undefined-bytes")
	require.Zero(t, code, output)

	code, output = r.load("t.csv", table, "--allow", "null,nul")
	require.Equal(t, exitFailed, code)
	require.Contains(t, output, "want any of null,")
	require.Zero(t, jobCount(r.Redis))
}

func TestAnExcusedTotalIsNotSentWhenRowsFollowIt(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	const table = "name,n\nann,120\nbob,35\ncy,17\nSumme,172\n"
	file := namedFile(t, "t.csv", table)
	args := r.args("--verify", "--resume", namedFile(t, "state", ""), file)
	code, _, errs := jobsub("", append(args, "--skip-corrupt")...)
	require.Zero(t, code, errs)

	require.NoError(t, os.WriteFile(file, []byte(table+"di,5\n"), 0o600))
	code, _, errs = jobsub("", args...)
	require.Zero(t, code, errs)
	require.NotContains(t, r.stored(), "Summe")
	require.Equal(t, 4, jobCount(r.Redis))
}

func TestARowThatWasSentStaysAJob(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	args := r.args("--verify", "--resume", namedFile(t, "state", ""), namedFile(t, "t.csv", "name,n\nann,1\nTotal,1\nbob,2\n"))
	for _, flags := range [][]string{{"--as-is", "--limit", "2"}, nil} {
		code, _, errs := jobsub("", append(args, flags...)...)
		require.Zero(t, code, errs)
	}
	require.Equal(t, 3, jobCount(r.Redis))
}

func TestASecondHeaderInAPipeIsNotSent(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	code, _, errs := jobsub("id,amount\nCustomer ID,(EUR)\n1,10\n2,20\n", r.args("--format", "csv", "--delimiter", ",", "--header-line", "1")...)
	require.Equal(t, exitFailed, code, errs)
	require.Contains(t, errs, "--from-line 3")
	require.Zero(t, jobCount(r.Redis))
}

func TestTablesGiveTheJobsOfTheCleanFile(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	const zoe = `[{"name":"Zoë"}]`
	for _, c := range []struct{ content, flags, want string }{
		{"\ufeffname\nZoë\n", "--encoding windows-1252", zoe},
		{"\xff\xfen\x00a\x00m\x00e\x00\n\x00Z\x00o\x00\xeb\x00\n\x00", "--encoding windows-1252", zoe},
		{"name\nZo\xeb\n", "--encoding windows-1252", zoe},
		{"#TYPE Selected.System.Object\r\n\"name\"\r\n\"Zoë\"\r\n", "", zoe},
		{"# Exported today\n# by Ann\nname\nZoë\n", "", zoe},
		{"```csv\nname\nZoë\n```\n", "", zoe},
		{"# of items\n5\n", "", `[{"# of items":"5"}]`},
		{"id,note\r1,\"a\rb\"", "", `[{"id":"1","note":"a\nb"}]`},
		{"id,note\n1,\"a\rb\"\n", "", `[{"id":"1","note":"a\rb"}]`},
		{"id,note\r1,\"a\rb\"\r", "", `[{"id":"1","note":"a\nb"}]`},
		{"id^note\n1^a\n", "--delimiter ^", `[{"id":"1","note":"a"}]`},
		{"term\nx^2\ny^3\n", "", `[{"term":"x^2"} {"term":"y^3"}]`},
	} {
		code, output := r.load("t.csv", c.content, strings.Fields(c.flags)...)
		require.Zero(t, code, output)
		require.Equal(t, c.want, strings.NewReplacer(`\u000d`, `\r`, `\u000a`, `\n`).Replace(r.stored()), "%q", c.content)
	}
}

func TestARareDelimiterIsNamed(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for _, content := range []string{"id^name\n1^ann\n", "name^city\nLee, A^Rome\nKay, B^Oslo\n", "Export\n\nid^name\n1^ann\n2^bob\n"} {
		code, output := r.load("t.csv", content)
		require.Equal(t, exitFailed, code, output)
		require.Contains(t, output, "the delimiter seems to be '^'")
		require.Zero(t, jobCount(r.Redis))
	}
}

func TestTheAccountCountsEmptyRows(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for _, c := range []struct{ content, flags string }{
		{"id,name\n1,ann\n,\n\n , \n2,bob\n", ""},
		{"id\r\n1\r\n2\r\n\r\n\"\"\r\n", ""},
		{"id,name\n,\n1,ann\n,\n,\n2,bob\n", "--from-line 3"},
	} {
		code, output := r.load("t.csv", c.content, strings.Fields(c.flags)...)
		require.Zero(t, code, output)
		require.Regexp(t, "accepted=2 .* empty_rows=2\n", output, "%q", c.content)
	}
}

// growingWriter appends to a file once the run has begun to read it.
type growingWriter struct {
	bytes.Buffer
	grow func()
}

func (w *growingWriter) Write(p []byte) (int, error) {
	if w.grow != nil && bytes.Contains(p, []byte(headerNotice)) {
		w.grow()
		w.grow = nil
	}
	return w.Buffer.Write(p)
}

func appendTo(t *testing.T, name, text string) {
	f, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = f.WriteString(text)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}

func TestHalfARowOfAGrowingFileIsNotSent(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	const rows = 5000 // more than a run reads ahead
	name := namedFile(t, "t.csv", "note,amount\n"+strings.Repeat(strings.Repeat("x", 200)+",12500\n", rows))
	args := r.args("--resume", namedFile(t, "state", ""), name)

	w := &growingWriter{grow: func() { appendTo(t, name, "last,12") }}
	require.Equal(t, exitFailed, run(args, std{strings.NewReader(""), io.Discard, w}), w.String())
	require.Contains(t, w.String(), "still being written")
	require.Equal(t, rows, jobCount(r.Redis))

	appendTo(t, name, "500\n")
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	require.Equal(t, rows+1, jobCount(r.Redis))
	require.Equal(t, `{"note":"last","amount":"12500"}`, r.Text("LINDEX", "jobs", "-1"))
}

func TestAFreshFileGetsTimeToGrow(t *testing.T) {
	t.Parallel()
	name := namedFile(t, "t.csv", "id\n1")
	f, err := os.Open(name)
	require.NoError(t, err)
	defer f.Close()

	now := time.Now()
	require.NoError(t, os.Chtimes(name, now, now.Add(time.Hour))) // as with a clock that is ahead
	require.False(t, requireWhole(f).(*wholeFile).hasGrown())
	require.GreaterOrEqual(t, time.Since(now), writerPause)
}
