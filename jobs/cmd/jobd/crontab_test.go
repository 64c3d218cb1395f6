package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

func TestCrontabJobsAreDeterministic(t *testing.T) {
	const text = `
# every two hours, by a clock that is put forward at 2:00
CRON_TZ=Europe/Berlin
0 */2 * * *	mail  {"to": "all"}
@daily night
`
	all, err := readCrontab(strings.NewReader(text))
	require.NoError(t, err)
	from := time.Date(2026, 3, 28, 23, 0, 0, 0, time.UTC) // midnight in Berlin
	jobs := due(all, from.Add(-time.Second), from.Add(4*time.Hour))
	var got []string
	for _, j := range jobs {
		got = append(got, j.Queue+" "+j.Due.UTC().Format("15:04")+" "+string(j.Payload))
	}
	require.Equal(t, []string{`mail 23:00 {"to": "all"}`, "night 23:00 ", `mail 02:00 {"to": "all"}`}, got)
	require.Regexp(t, "^cron-20260328T2300Z-[0-9a-f]{16}$", jobs[0].ID)
	again, err := readCrontab(strings.NewReader(text))
	require.NoError(t, err)
	first, second := due(again, from.Add(-time.Hour), from), due(again, from, from.Add(4*time.Hour))
	require.Equal(t, jobs, append(first, second...), "where one time ends the next one begins")
}

func TestSchedulerStopsOnCancelWithoutAPrimary(t *testing.T) {
	all, err := readCrontab(strings.NewReader("* * * * * q"))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(100*time.Millisecond, cancel)
	require.NoError(t, schedule(ctx, jobs.Options{Addrs: []string{"127.0.0.1:1"}}, all, std{io.Discard, io.Discard}))
}

func TestCrontabErrorsIncludeLineNumbers(t *testing.T) {
	_, err := readCrontab(strings.NewReader("61 * * * * q\n* * * * *\n@every 5s q\n0 0 30 2 * q\nCRON_TZ=Nowhere\n"))
	for _, want := range []string{"line 1: end of range (61)", "line 2: queue has 0 bytes", "line 3: unrecognized descriptor: @every", "line 4: there is no such day", "line 5: unknown time zone", "no entry"} {
		require.ErrorContains(t, err, want)
	}
}
