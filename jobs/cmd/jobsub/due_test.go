package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/server"
)

const dueTable = "id,at\n1,2070-01-02 09:00+01\n2,\n3,2070-01-03T00:00:00Z\n4,2070-01-01T00:00:00Z\n5,2001-01-01T00:00:00Z\n"

func TestDueTimesAreShown(t *testing.T) {
	t.Parallel()
	jobd, _ := startJobdNode(t, server.Options{})
	for _, to := range []string{jobd, newFrameworkRig(t, "sidekiq").to, newFrameworkRig(t, "celery").to} {
		submit := func(flags ...string) string {
			code, out, errs := jobsub(dueTable, append([]string{"submit", "--to", to, "--format", "csv"}, flags...)...)
			require.Zero(t, code, errs)
			return out + errs
		}
		const first = `first job: .*"1".*, due 2070-01-02T08:00:00Z\n`
		const all = "3 scheduled from 2070-01-01T00:00:00Z to 2070-01-03T00:00:00Z, 1 with a due time in the past"
		require.Regexp(t, first+"due times: "+all+"\n", submit("--due-column=at", "--dry-run"))
		require.Regexp(t, `"scheduled": ?3`, submit("--due-column=at", "--dry-run", "--json"))
		require.Regexp(t, first+`jobsub: queued 1 job .* \(1 scheduled for 2070-01-02T08:00:00Z\); more`, submit("--due-column=at", "--limit=1"))
		require.Contains(t, submit("--due-column=at"), " ("+all+"); the input is complete")
		require.NotRegexp(t, "due|scheduled", submit("--dry-run")+submit("--limit=1"))
	}
}

func TestOnlyQueuedJobsCountAsScheduled(t *testing.T) {
	t.Parallel()
	const job = `{"id":"a","payload":1` + dueLater + "}\n"
	_, _, errs := jobsub(job+job, "submit", "--to", "embedded:")
	require.Contains(t, sentenceOf(errs), " (1 scheduled for 2070-01-01T00:00:00Z); 1 already submitted;")
}

func TestMaxBacklogWarnsOnceOfScheduledJobs(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		const warning = "--max-backlog does not limit scheduled jobs"
		const table = "id,at\n1,\n2,2001-01-01T00:00:00Z\n3,2070-01-01T00:00:00Z\n4,2070-01-01T00:00:00Z\n"
		r.inEachMode(table, []string{"--due-column=at", "--max-backlog=100"}, func(errs string) {
			require.Equal(t, 1, strings.Count(errs, warning), errs)
			require.Contains(t, errs, "line 4 is scheduled, and "+warning)
		})
		for _, flag := range []string{"--due-column=at", "--max-backlog=100"} {
			r.inEachMode(table, []string{flag}, func(errs string) { require.NotContains(t, errs, warning) })
		}
	})
}

// The advice must suit --due-column, which refuses --format json and --raw.
func TestDueCellsFromMySQLGetAdviceForATable(t *testing.T) {
	t.Parallel()
	for _, cell := range []string{"NULL", "2070-01-01 09:00:00"} {
		code, _, errs := jobsub("id\tat\n1\t"+cell+"\n", "submit", "--dry-run", "--to", "embedded:", "--format", "tsv", "--due-column", "at")
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "coalesce(concat(COLUMN, 'Z'), '')")
		require.NotContains(t, errs, "--raw")
	}
}
