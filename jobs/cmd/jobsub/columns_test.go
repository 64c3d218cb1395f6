package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const uuidA, uuidB, uuidC = "3f2b8c1e-77aa-4c0d-9b1e-0a0000000001", "e52b8c1e-77aa-4c0d-9b1e-0a0000000002", "b12b8c1e-77aa-4c0d-9b1e-0a0000000003"

func TestColumnsNameATableWithoutAHeader(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	const x, y = `{"a":"1","b":"x"}`, `{"a":"2","b":"y"}`
	for _, c := range []struct {
		args, in, want, message string
		code                    int
	}{
		{"f.csv --columns a,b", "1,x\n\n,\n2,y", x + y, "", 0},
		{"f.csv --columns a,b", "\ufeff1;x\r\n\ufeff2;y\r\n", x + y, "", 0},
		{"f.csv --columns a,b --delimiter ;", "sep=;\n1;x\n", x, "", 0},
		{"f.csv --columns a,b", "1;x,y,z\n", `{"a":"1","b":"x,y,z"}`, "", 0},
		{"f.tsv --columns a,b", "{}\tx,y\n", `{"a":"{}","b":"x,y"}`, "", 0},
		{"f.tsv --columns a", "x,y\n\n# z\n", `{"a":"x,y"}{"a":"# z"}`, "", 0},
		{"f.csv --columns a", "x|y\nz\n", `{"a":"x|y"}{"a":"z"}`, "", 0},
		{"f.csv --columns a,b", "Title,\n\nid,name\n1,x\n", `{"a":"Title","b":""}{"a":"id","b":"name"}` + x, "", 0},
		{`f.csv --columns a,b --id-column A --keep-first --payload ["${a:int}"]`, "1,x\n1,y\n2,z\n", "[1][2]", "known=1", 0},
		{"f.csv --columns a,b", "", "", "", 0},
		{"f.csv --columns a,b", "A,B\n1,x\n", x, "line 1: it has the names of the columns", 1},
		{"f.csv --columns a", "1\na\n", `{"a":"1"}`, "line 2: it has the names of the columns", 1},
		{"f.csv --columns a,b --from-line 2", "a,b\n1,x\n", x, "", 0},
		{"f.csv --columns a", "1;x\n2;y\n", `{"a":"1;x"}{"a":"2;y"}`, "--delimiter", 0},
		{"f.csv --columns a,b", "All users,\n1,x\n", x, "line 1: it has only one value, like a title", 1},
		{"f.csv --columns a,b", "1, x\n", `{"a":"1","b":" x"}`, "a space after each delimiter", 0},
		{"f.csv --columns a,b", "Title\n1,x\n", x, "line 1: wrong number of fields: 1, but --columns has 2", 1},
		{"f.csv --columns a,b", "1,x,p\n2,y,p;q\n", "", "3, but --columns has 2", 1},
		{"f.csv --columns a,b", "1,x;y\n", "", "choose one with --delimiter", 1},
		{"f.csv --columns a,b --header-line 1", "1,x\n", "", "--columns and --header-line", 1},
		{"f.csv --columns a,a", "1,x\n", "", `"a" appears twice`, 1},
		{"f.csv --columns a,,b", "1,x,y\n", "", "--columns is", 1},
		{"f.csv --columns=", "a\n1\n", "", "--columns is", 1},
		{"f.txt --columns a", "1\n", "", "need --format csv or tsv", 1},
	} {
		s.Text("FLUSHALL")
		args := strings.Fields(c.args)
		args[0] = namedFile(t, args[0], c.in)
		code, _, errs := jobsub("", append([]string{"submit", "--quiet", "--to", "redis://" + s.Addr() + "?list=l"}, args...)...)
		require.Equal(t, c.code, code, "%v: %s", c, errs)
		require.Equal(t, c.want, strings.Join(stored(t, s, "l"), ""), c)
		require.Contains(t, errs, c.message, c)
		require.Equal(t, c.message == "", errs == "", "%v: %s", c, errs)
	}
}

func TestColumnsMustMatchAtAResume(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--payload", `"${a}"`, "--resume", filepath.Join(t.TempDir(), "state"),
		namedFile(t, "in.csv", "1,x\n2,y\n")}
	code, _, errs := jobsub("", append(args, "--columns", "a,b", "--limit", "1")...)
	require.Zero(t, code, errs)
	for _, other := range [][]string{nil, {"--columns", "b,a"}, {"--columns", "c,d"}} {
		code, _, errs = jobsub("", append(args, other...)...)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, `was begun with columns "a,b"`)
	}
	code, _, errs = jobsub("", append(args, "--columns", "a, b")...)
	require.Zero(t, code, errs)
	require.Equal(t, []string{`"1"`, `"2"`}, stored(t, s, "l"))
}

func TestFirstRowOfIDsIsNotTakenForAHeader(t *testing.T) {
	t.Parallel()
	dryRun := func(table string, flags ...string) (int, string, string) {
		return jobsub(table, append([]string{"submit", "--dry-run", "--to", "embedded:", "--format", "csv"}, flags...)...)
	}
	for _, rows := range []string{
		"101 102", strings.ToUpper(uuidA) + " " + uuidB, "{" + uuidA + "} {" + uuidB + "}", uuidA + ",ann " + uuidB + ",bob",
		"507f1f77bcf86cd799439011 d41d8cd98f00b204e9800998ecf8427e", "cus_NffrFeUfNV2Hib cus_Qx81kLmPzA0wYt",
		"cjld2cjxh0000qzrmn831i7rn cjld2cyuq0000t3rmniod1foy", "0ujtsYcgvSTl8PAuAdqWYSMnLOv 0ujsswThIGTUYm2K8FjOOfXtY1K",
		"2030-01-31T09:00:00+00 2030-01-31T10:00:00+00", "user:" + uuidA + " user:" + uuidB, "arn:aws:s3:::bucket/key arn:aws:s3:::other",
		"a4:5e:60:c1:0b:ff A4-5E-60-C1-0B-FE", "U0ABEKOLIMA U04F7G2H9JK",
	} {
		table := strings.ReplaceAll(rows, " ", "\n")
		code, _, errs := dryRun(table)
		require.Equal(t, exitFailed, code, rows)
		require.Regexp(t, "looks like data.*--columns", errs, rows)
		for _, flags := range [][]string{{"--header-line", "1"}, {"--header-line", "1", "--delimiter", ","}} {
			code, _, errs = dryRun(table, flags...)
			require.Zero(t, code, errs)
			everyCell := !strings.Contains(rows, "ann")
			require.Equal(t, everyCell, strings.Count(errs, "looks like data") == 1, "%s: %s", rows, errs)
		}
	}
	for _, name := range strings.Fields("sha256 col_1 md5 utf8 sha1sum address_line_2 customfield_10010 addressLine2Text q1_2024 deadbeef face2face ID") {
		for _, value := range []string{uuidA, "a1b2c3d", "val_1", "7"} {
			code, out, errs := dryRun(name + "\n" + value + "\n" + value + "\n")
			require.Zero(t, code, errs)
			require.NotContains(t, errs, "looks like data")
			require.Contains(t, out, " jobs=2 ")
		}
	}
}

func TestShortOrUnevenIDsRunWithANotice(t *testing.T) {
	t.Parallel()
	for _, rows := range []string{
		"a1b2c3d 9fe01bc", "ORD-999 ORD-1000", "user_1 user_2", "AB1234 XY9876", "wuyAfpuvyaM dQw4w9WgXcQ",
		"cus_NffrFeUfNV2Hib cus_Qx81kLmPzA0wYt7hB2", "CustomerUUID aZ3kQ9xLmP2w", "cus_id cus_NffrFeUfNV2Hib",
	} {
		code, out, errs := submitTable(rows, "--dry-run", "--quiet")
		require.Zero(t, code, errs)
		require.Contains(t, errs, headerNotice)
		require.Contains(t, out, " jobs=1 ")
	}
}

// A state file does not store the header's line number, so the test uses --header-line to create the
// state file that an earlier release wrote without that flag.
func TestExistingStateKeepsItsHeader(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	const titled = "# export,today\nid,name\n" + uuidA + ",a\n" + uuidB + ",b\n"
	for _, c := range []struct {
		table, first, last, message string
		jobs                        int
	}{
		{uuidA + "\n" + uuidB + "\n" + uuidC + "\n", "--header-line=1", `{"` + uuidA + `":"` + uuidC + `"}`, "never sent.* file of its own.* repeat every job", 2},
		{"user:" + uuidA + "\nuser:" + uuidB + "\nuser:" + uuidC + "\n", "--header-line=1", `{"user:` + uuidA + `":"user:` + uuidC + `"}`, "never sent", 2},
		{titled, "--header-line=1", `{"# export":"` + uuidB + `","today":"b"}`, "", 3},
		{titled, "--quiet", `{"id":"` + uuidB + `","name":"b"}`, "taking line 2", 2},
		{"id\n\n" + uuidA + "\n" + uuidB + "\n", "--quiet", `{"id":"` + uuidB + `"}`, "", 2},
	} {
		s.Text("FLUSHALL")
		path := filepath.Join(t.TempDir(), "state")
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", path, namedFile(t, "in.csv", c.table)}
		code, _, errs := jobsub("", append(args, c.first, "--as-is", "--limit", "1")...)
		require.Zero(t, code, errs)
		for _, mode := range []string{"--dry-run", "--verify"} {
			code, _, errs = jobsub("", append(args, mode)...)
			require.Zero(t, code, errs)
			require.Regexp(t, c.message, errs)
		}
		require.Len(t, stored(t, s, "l"), c.jobs)
		require.Equal(t, c.last, s.Text("LINDEX", "l", "-1"))
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Contains(t, string(text), `"settings":{"format":"csv","ids":"auto","queue":"default"}`)
	}
}
