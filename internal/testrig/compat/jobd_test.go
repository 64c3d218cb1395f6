//go:build unix

package compat_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// populate creates a job in every state, with ids that start with prefix. Each job that it leases
// is in a queue of its own, named after the job's id.
func populate(t *testing.T, conn *testserver.Witness, prefix string) {
	ask(t, conn, "SUBMIT %s-plain ready \x00\xff\r\n", prefix)
	ask(t, conn, "SUBMIT %s-urgent ready ü PRIORITY 7 TRIES 3 BACKOFF 250", prefix)
	ask(t, conn, "SUBMIT %s-delayed ready later DUE 7258118400000", prefix) // the year 2200
	start := func(name string) (id, token string) {
		id = prefix + "-" + name
		ask(t, conn, "SUBMIT %s %s payload TRIES 1", id, id)
		return id, lease(t, conn, id)
	}
	id, token := start("running")
	ask(t, conn, "RENEW %s %s 80000000", id, token)
	id, token = start("done")
	ask(t, conn, "DONE %s %s result", id, token)
	id, token = start("failed")
	ask(t, conn, "FAIL %s %s output", id, token)
	id, token = start("retried")
	ask(t, conn, "FAIL %s %s output", id, token)
	ask(t, conn, "RETRY %s", id)
	id, _ = start("canceled")
	ask(t, conn, "CANCEL %s", id)
}

// listJobs returns a line for each job with its quoted fields, separated by tabs.
func listJobs(t *testing.T, conn *testserver.Witness) (jobs []string) {
	for _, job := range ask(t, conn, "LIST COUNT 1000 FULL 1").([]any)[1].([]any) {
		var fields []string
		for _, field := range job.([]any) {
			fields = append(fields, strconv.Quote(fmt.Sprint(field)))
		}
		jobs = append(jobs, strings.Join(fields, "\t"))
	}
	return jobs
}

// recordJobd writes a backup, and a directory with jobs in both its snapshot and its log.
func recordJobd(t *testing.T) {
	node := startJobd(t, t.TempDir())
	conn := connect(t, node)
	populate(t, conn, "snapshot")
	status, _, backup := fetch(t, node, "GET /backup")
	require.Equal(t, http.StatusOK, status)
	write(t, *record, "jobd.backup", backup)
	write(t, *record, "jobd.backup.tsv", joinLines(listJobs(t, conn)))

	dir := t.TempDir()
	node = startJobd(t, "--restore", filepath.Join(*record, "jobd.backup"), dir) // writes a snapshot
	conn = connect(t, node)
	populate(t, conn, "log")
	write(t, *record, "jobd.zip.tsv", joinLines(listJobs(t, conn)))
	node.Kill9()
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	require.NoError(t, w.AddFS(os.DirFS(dir)))
	require.NoError(t, w.Close())
	write(t, *record, "jobd.zip", archive.String())
}

// requireJobs compares a node's jobs with a recorded listing. Later versions may append fields.
// Jobs in any state but waiting can expire, so they are compared only with -fresh.
func requireJobs(t *testing.T, node *testserver.Process, listing string) {
	got := map[string][]string{}
	for _, job := range listJobs(t, connect(t, node)) {
		fields := strings.Split(job, "\t")
		got[fields[idField]] = fields
	}
	for _, job := range lines(listing) {
		want := strings.Split(job, "\t")
		id := want[idField]
		if *fresh || want[stateField] == `"waiting"` {
			require.GreaterOrEqual(t, len(got[id]), len(want), "job %s is missing or lacks fields", id)
			if want[stateField] == `"running"` { // a new leader may extend a lease, but not shorten it
				require.GreaterOrEqual(t, got[id][untilField], want[untilField], id)
				want[untilField] = got[id][untilField]
			}
			require.Equal(t, want, got[id][:len(want)])
			if len(want) <= submittedField && len(got[id]) > submittedField { // the recording release stored no timestamps
				require.Equal(t, `"0"`, got[id][submittedField], id)
			}
		}
		delete(got, id)
	}
	require.Empty(t, got, "jobs that the release did not have")
}

// requireOpens checks the jobs after the first start, which may migrate dir, and after a restart.
func requireOpens(t *testing.T, listing, dir string, flags ...string) {
	node := startJobd(t, append(flags, dir)...)
	requireJobs(t, node, listing)
	node.Kill9()
	node = startJobd(t, dir)
	requireJobs(t, node, listing)

	conn := connect(t, node)
	_, err := conn.Do("SUBMIT", "snapshot-delayed", "ready", "later")
	require.ErrorContains(t, err, "EXISTS")
	ask(t, conn, "DONE snapshot-urgent %s result", lease(t, conn, "ready"))
	ask(t, conn, "SUBMIT new ready payload")
}

func TestReleasedJobdDataOpensWithoutLoss(t *testing.T) {
	if *record != "" {
		recordJobd(t)
		return
	}
	eachRelease(t, "jobd.zip", func(t *testing.T, release string) {
		t.Run("directory", func(t *testing.T) {
			archive, err := zip.OpenReader(filepath.Join(release, "jobd.zip"))
			require.NoError(t, err)
			defer archive.Close()
			dir := t.TempDir()
			require.NoError(t, os.CopyFS(dir, archive))
			requireOpens(t, read(t, release, "jobd.zip.tsv"), dir)
		})
		t.Run("backup", func(t *testing.T) {
			requireOpens(t, read(t, release, "jobd.backup.tsv"), t.TempDir(), "--restore", filepath.Join(release, "jobd.backup"))
		})
	})
}
