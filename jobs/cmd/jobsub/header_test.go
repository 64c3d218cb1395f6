package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const headerNotice = "the header is line "

// submitTable submits a CSV table. In rows, a space separates rows and ~ stands for a space.
func submitTable(rows string, flags ...string) (code int, out, errs string) {
	table := strings.NewReplacer(" ", "\n", "~", " ").Replace(rows) + "\n"
	return jobsub(table, append([]string{"submit", "--to", "embedded:", "--format", "csv"}, flags...)...)
}

func TestUnconfirmedHeaderIsShown(t *testing.T) {
	t.Parallel()
	code, _, errs := submitTable("id,name 1,ann", "--dry-run")
	require.Zero(t, code, errs)
	require.Regexp(t, headerNotice+`1: "id,name".*--columns`, errs)
	code, _, errs = submitTable("id,name 1,ann")
	require.Zero(t, code, errs)
	require.Regexp(t, headerNotice+`1: "id,name".*file of its own`, errs)
	require.NotContains(t, errs, "--columns")
}

func TestDryRunOfAStateDoesNotAdviseColumns(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", filepath.Join(t.TempDir(), "state"), namedFile(t, "in.csv", "ann\nbob\ncy\n")}
	for _, mode := range []string{"--limit=1", "--dry-run", "--limit=1"} {
		code, _, errs := jobsub("", append(args, mode)...)
		require.Zero(t, code, errs)
		require.Equal(t, 1, strings.Count(errs, headerNotice), errs)
		require.NotContains(t, errs, "--columns")
	}
}

func TestQuietRunShowsOnlyADoubtfulHeader(t *testing.T) {
	t.Parallel()
	for rows, shown := range map[string]bool{
		"id,name 1,ann 2,": false, "day 2030-01-31": false, "at 2030-01-31T09:00:00Z": false, "id " + uuidA: false, "host 10.0.0.1 ::1": false,
		"n,name ,ann 2,bob n,name": false, `n,name \N,ann 2,bob`: false,
		"ann bob": true, "ann": true, "ann bob 7": true, "admin bob@example.com": true, "ann,x bob,": true, "ann,,cy bob,7,di": true,
		`ann,\N bob,7`: true, `ann,\\N bob,7`: true, "ann,NULL bob,7": true, uuidA + " 17 18": true, "fe80::1 10.0.0.1": true,
	} {
		for _, flag := range []string{"--quiet", "--json"} {
			_, _, errs := submitTable(rows, "--dry-run", flag)
			require.Equal(t, shown, strings.Contains(errs, headerNotice), "%s: %s", rows, errs)
		}
	}
}

func TestConfirmedHeaderIsReadInSilence(t *testing.T) {
	t.Parallel()
	for name, rows := range map[string]string{
		"slug": "slug ann  bob", "SKU": "sku  ab cd", "order_id": "Order~ID,n a,1 b,2",
		"address_10": "address_10 warehouse1 warehouse2",
	} {
		for _, flag := range []string{"--id-column=" + name, "--queue-column=" + name, `--payload="${` + name + `}"`, `--payload="${` + name + `:text}"`, "--header-line=1"} {
			code, out, errs := submitTable(rows, "--dry-run", flag)
			require.Zero(t, code, "%s %s: %s", rows, flag, errs)
			require.Contains(t, out, " jobs=2 ")
			if flag != "--header-line=1" || name != "address_10" {
				require.Empty(t, errs, "%s %s", rows, flag)
			}
		}
	}
	code, _, errs := submitTable("Stra\xdfe ann  bob", "--dry-run", "--encoding=windows-1252", "--id-column=Straße")
	require.Zero(t, code, errs)
	require.Empty(t, errs)
}

func TestAHeaderConfirmedByNameIsShownIfItHasData(t *testing.T) {
	t.Parallel()
	for _, rows := range []string{
		"41,email 42,sms 43,fax", "email,a@example.com sms,b@example.com fax,", "email,2029,total a,1,2 b,3,4", "email,10.0.0.1 sms,::1 fax,",
		"email," + uuidA + " sms, fax,", "email,2030-01-31T09:00:00Z sms, fax,", "email,warehouse1 sms,warehouse2 fax,warehouse3",
		"email,field_" + uuidA + " ann,field_" + uuidB + " email,field_" + uuidB,
	} {
		for _, flag := range []string{"--id-column=email", `--payload="${email}"`} {
			code, out, errs := submitTable(rows, "--dry-run", "--quiet", flag)
			require.Zero(t, code, "%s: %s", rows, errs)
			require.Contains(t, out, " jobs=2 ")
			require.Contains(t, errs, headerNotice, rows)
			_, _, errs = submitTable(rows, "--dry-run", "--header-line=1", flag)
			require.Empty(t, errs, rows)
		}
	}
}

func TestDataConfirmsNoHeader(t *testing.T) {
	t.Parallel()
	for _, rows := range []string{"1 2 3", "1  2 3", "2030-01-31 2030-02-01", "2030-01-31T09:00:00Z 2030-01-31T10:00:00Z", "a@example.com b@example.com", "http://a http://b"} {
		code, _, errs := submitTable(rows, "--dry-run", "--id-column", strings.Fields(rows)[0])
		require.Equal(t, exitFailed, code, rows)
		require.Contains(t, errs, "looks like data")
	}
}

func TestHeaderAsLongAsTheCodesBelowItIsRefused(t *testing.T) {
	t.Parallel()
	for rows, refused := range map[string]bool{
		"ORD-000001 ORD-000002": true, "ann,ORD-000001 bob, cy,ORD-000002": true, "ÄRD-000001 ORD-000002": true, "ORD-000001 ORD-000001": true,
		"ORD-000001" + strings.Repeat(" ORD-000002", 10) + " other": true, "ORD-000001" + strings.Repeat(" ORD-000002", 9) + " other": false,
		"ORD-00001 ORD-00002": false, "ORD-000001 ORD-0000002": false, "ORD-000001 ORD-ABCDEF": false, "ann,ORD-000001 bob,": false,
		"telephone1 5550100123": false, "birthdate1 2030-01-31": false, "sku1,sku2 sku10,sku22": false, "a,address_10 b, a,address_10": false,
	} {
		code, _, errs := submitTable(rows, "--dry-run")
		require.Equal(t, refused, code != 0, "%s: %s", rows, errs)
		require.Equal(t, !refused, strings.Contains(errs, headerNotice), "%s: %s", rows, errs)
	}
}

// The test uses --header-line to create the state file of a release that detected the header on that
// line.
func TestStateFindsItsHeaderWhateverTheRules(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, c := range []struct{ table, line, last string }{
		{"address_10\nwarehouse1\nwarehouse2\n", "1", `{"address_10":"warehouse2"}`},
		{"101\n102\n103\n", "1", `{"101":"103"}`},
		{"# a,b\nc,d\ne,f\ng,h\n", "2", `{"c":"g","d":"h"}`},
		{"Title\n\nsku\nab\ncd\n", "3", `{"sku":"cd"}`},
		{"# a\n# b\n# c\nsku\nab\ncd\n", "4", `{"sku":"cd"}`},
		{"Made,today\n\n1,2,3\na,b,c\nd,e,f\n", "3", `{"1":"d","2":"e","3":"f"}`},
	} {
		s.Text("FLUSHALL")
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", filepath.Join(t.TempDir(), "state")}
		in := namedFile(t, "in.csv", c.table)
		code, _, errs := jobsub("", append(args, in, "--header-line", c.line, "--limit", "1")...)
		require.Zero(t, code, errs)
		code, _, errs = jobsub("", append(args, namedFile(t, "in.csv", "\n"+c.table))...)
		require.Equal(t, exitFailed, code, errs)
		code, _, errs = jobsub("", append(args, in)...)
		require.Zero(t, code, errs)
		require.Len(t, stored(t, s, "l"), 2)
		require.Equal(t, c.last, s.Text("LINDEX", "l", "-1"))
	}
}

func TestOneColumnHasNoJobForARowThatIsNoData(t *testing.T) {
	t.Parallel()
	for rows, warning := range map[string]string{
		"id 1 id 2 3": "line 3: it has the names", "id 1 \ufeff\"id\" 2 3": "line 3: it has the names", "id 1 2 3 (3~rows)": "line 5: it looks like the row count",
		"id 1 (1~row) 2 3": "line 3: it looks like the row count", "id 1 2 3 (3~rows~affected)": "row count", "id 1 2 3 3~rows~in~set~(0.00~sec)": "row count",
		"id 1 2 3 3~rows~selected.": "row count", "id 1 2 3 3~rows~of~seats": "", "id,n 1,2 3,4 5,6 (3~rows),7": "",
	} {
		code, out, errs := submitTable(rows, "--dry-run", "--header-line=1")
		require.Equal(t, warning == "", code == exitDone, errs)
		require.Contains(t, out, map[bool]string{true: " jobs=4 ", false: " jobs=3 "}[warning == ""])
		require.Contains(t, errs, warning)
	}
	_, _, errs := submitTable("1 (1~row)", "--dry-run", "--columns=id")
	require.Contains(t, errs, "line 2: it looks like the row count")
	_, _, errs = submitTable("id id 1", "--dry-run", "--header-line=1", "--from-line=3")
	require.Empty(t, errs)
}

func TestNullWithADoubledBackslashIsReported(t *testing.T) {
	t.Parallel()
	code, _, errs := submitTable(`id,name 1,\\N 2,\\N`, "--dry-run")
	require.Equal(t, exitFailed, code, errs)
	require.Equal(t, 2, strings.Count(errs, "probably means NULL"), errs)
	_, _, errs = submitTable(`id,n 1,\\N`, "--dry-run", `--payload="${n:int}"`)
	require.Contains(t, errs, `\N or NULL probably means NULL`)
}

func TestLongHeaderIsShownAsCut(t *testing.T) {
	t.Parallel()
	_, _, errs := submitTable(strings.Repeat("é", 200)+",last a,b", "--dry-run")
	require.Contains(t, errs, `é"... (if that is data`)
}
