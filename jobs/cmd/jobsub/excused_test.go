package main

import (
	"fmt"
	"hash/crc32"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// dropVersion makes a state look like one that 0.17.0 has begun.
func dropVersion(t *testing.T, path string) {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	header, rest, _ := strings.Cut(string(text), "\n")
	header, _, found := strings.Cut(header, `,"version":`)
	require.True(t, found)

	header += "}"
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, "%s #%08x\n%s", header, crc32.ChecksumIEEE([]byte(header)), rest), 0o600))
}

// In the first run, --max-line stands for a rule of an earlier release.
func TestAnExcusedRowIsSentOnlyByAnOptionThatItNeeds(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	const encoding = "--encoding windows-1252"
	for _, c := range []struct {
		first, excused, before, after string
		sent                          bool
	}{
		{"ann", "Total of all", "", "", false},
		{"ann", "Total of all", "", "--max-line 4000000 --allow null,large-integers " + encoding, false},
		{"ann", "Total of all", "", "--as-is", true},
		{"ann", "Zo\xeb and others", "", encoding, true},
		{"Zo\xeb", "Gesamtbetr\xe4ge", encoding, encoding, false},
		{"ann", `\N          `, "", "--allow null", false},
		{"ann", "Total of all,\\N\n", "", "--allow null", true},
		{"ann", strings.Repeat("x", 1<<20), "", "--max-line 4000000", true},
	} {
		r.Text("FLUSHALL")
		if !strings.HasSuffix(c.excused, "\n") {
			c.excused += ",7\n"
		}
		state := namedFile(t, "state", "")
		args := r.args("--verify", "--resume", state, namedFile(t, "t.csv", "name,n\n"+c.first+",1\n"+c.excused+"bob,2\n"))
		code, _, errs := jobsub("", append(args, strings.Fields("--skip-corrupt --max-line 10 "+c.before)...)...)
		require.Zero(t, code, errs)
		require.Equal(t, 2, jobCount(r.Redis))

		dropVersion(t, state)
		code, _, errs = jobsub("", append(args, strings.Fields(c.after)...)...)
		require.Zero(t, code, errs)
		require.Equal(t, c.sent, jobCount(r.Redis) == 3, "%.40q %s", c.excused, c.after)
	}
}

func TestACorrectedOptionSendsAnExcusedRow(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	args := r.args("--resume", namedFile(t, "state", ""), namedFile(t, "t.csv", "name,n\nann,1\nMarie-Louise,7\n"))
	for _, flags := range []string{"--skip-corrupt --max-line 10", ""} {
		code, _, errs := jobsub("", append(args, strings.Fields(flags)...)...)
		require.Zero(t, code, errs)
	}
	require.Equal(t, 2, jobCount(r.Redis))
}

func TestAStateKeepsItsTextOfAQuotedCRLF(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for earlier, want := range map[bool]string{false: `a\u000d\nb`, true: `a\nb`} {
		r.Text("FLUSHALL")
		state := namedFile(t, "state", "")
		args := r.args("--verify", "--resume", state, namedFile(t, "t.csv", "id,note\n1,x\n2,\"a\r\nb\"\n"))
		code, _, errs := jobsub("", append(args, "--limit", "1")...)
		require.Zero(t, code, errs)
		if earlier {
			dropVersion(t, state)
		}

		code, _, errs = jobsub("", args...)
		require.Zero(t, code, errs)
		require.Equal(t, `{"id":"2","note":"`+want+`"}`, r.Text("LINDEX", "jobs", "-1"))
	}
}

// The evidence that the earlier run had --encoding may stand below the excused row, or in the header.
func TestAnExcusedRowStaysOutIfItIsTheFirstToNeedTheEncoding(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for _, table := range []string{"name,n\nGesamtbetr\xe4ge,7\nZo\xeb,2\n", "n\xe4me,n\nGesamtbetr\xe4ge,7\nbob,2\n"} {
		r.Text("FLUSHALL")
		state := namedFile(t, "state", "")
		args := r.args("--encoding", "windows-1252", "--resume", state, namedFile(t, "t.csv", table))
		code, _, errs := jobsub("", append(args, "--skip-corrupt", "--max-line", "10")...)
		require.Zero(t, code, errs)

		dropVersion(t, state)
		code, _, errs = jobsub("", args...)
		require.Zero(t, code, errs)
		require.Equal(t, 1, jobCount(r.Redis), "%q", table)
	}
}

// No other row shows whether the earlier run had --encoding, but only a rule for rows can have refused some of these.
func TestALoneExcusedRowIsSentByTheEncodingOnlyIfNoRuleRefusedIt(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for row, sent := range map[string]bool{
		"3,Zo\xeb,8": true, "3,Zo\xeb,": true, "Nr,Zo\xeb,8": true,
		"3,\"Gr\xfc\xdfe,\nAnn\",8": false, "Sum,Zo\xeb,8": false, "3,Zo\xeb,30": false, "Nr,Zo\xeb,": false,
	} {
		r.Text("FLUSHALL")
		state := namedFile(t, "state", "")
		args := r.args("--resume", state, namedFile(t, "t.csv", "id,name,n\n1,ann,10\n2,bob,20\n"+row+"\n9,cy,5\n"))
		code, _, errs := jobsub("", append(args, "--skip-corrupt")...)
		require.Zero(t, code, errs)

		dropVersion(t, state)
		args = append(args, "--encoding", "windows-1252")
		code, _, errs = jobsub("", args...)
		require.Zero(t, code, errs)
		require.Equal(t, sent, jobCount(r.Redis) == 4, "%q", row)

		code, _, errs = jobsub("", append(args, "--as-is")...)
		require.Zero(t, code, errs)
		require.Equal(t, 4, jobCount(r.Redis), "%q", row)
	}
}

// Earlier releases made a quoted CRLF an LF before they derived the id.
func TestAGeneratedIDIgnoresAQuotedCR(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	for _, note := range []string{"a\nb", "a\r\nb"} {
		code, _, errs := jobsub("", r.args("--ids", "always", namedFile(t, "t.csv", "name,note\nann,\""+note+"\"\n"))...)
		require.Zero(t, code, errs)
	}
	require.Equal(t, 1, r.Int("LLEN", "jobs"))
}

func TestAResumeNeedsNoSecondAllowanceForBinaryData(t *testing.T) {
	t.Parallel()
	r := newListRig(t)
	args := r.args("--resume", namedFile(t, "state", ""), namedFile(t, "t.csv", "name,note\nann,\x00\x00\nbob,x\n"))
	for _, flags := range []string{"--allow binary --limit 1", ""} {
		code, _, errs := jobsub("", append(args, strings.Fields(flags)...)...)
		require.Zero(t, code, errs)
	}
	require.Equal(t, 2, jobCount(r.Redis))
}
