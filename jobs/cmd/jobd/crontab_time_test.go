package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// cronRuns returns the runs of a crontab in the days that follow noon UTC on date.
func cronRuns(t *testing.T, crontab, date string, days int) []wire.Job {
	t.Helper()
	entries, err := readCrontab(strings.NewReader(crontab))
	require.NoError(t, err, "%q", crontab)
	from, err := time.Parse(time.DateTime, date+" 12:00:00")
	require.NoError(t, err)
	return due(entries, from, from.AddDate(0, 0, days))
}

func TestCronTimesAcrossDaylightSavingChanges(t *testing.T) {
	for _, c := range []struct{ zone, spec, eve, wantUTC string }{
		{"Europe/Berlin", "0 2 * * *", "2026-03-28", "01:00"},
		{"Europe/Berlin", "30 2 * * sun", "2026-03-28", "01:00"},
		{"Europe/Berlin", "0 1-4 * * *", "2026-03-28", "00:00 01:00 02:00"},
		{"Europe/Berlin", "*/30 2 * * *", "2026-03-28", ""},
		{"Europe/Berlin", "0,59 2,3 * * *", "2026-10-24", "00:00 00:59 02:00 02:59"},
		{"Europe/Berlin", "*/30 2 * * *", "2026-10-24", "00:00 00:30 01:00 01:30"},
		{"America/New_York", "30 1 * * *", "2026-10-31", "05:30"},
		{"America/Sao_Paulo", "@daily", "2018-11-03", "03:00"},
		{"America/Havana", "@daily", "2023-11-04", "04:00"},
		{"America/Nuuk", "30 23 * * sat", "2024-03-30", "01:00"},
		{"Australia/Lord_Howe", "15 2 * * *", "2023-09-30", "15:30"},
		{"Australia/Lord_Howe", "45 1 * * *", "2023-04-01", "14:45"},
		{"Antarctica/Troll", "0 2 * * *", "2023-10-28", "00:00"},
	} {
		var got []string
		for _, j := range cronRuns(t, "CRON_TZ="+c.zone+"\n"+c.spec+" q", c.eve, 1) {
			got = append(got, j.Due.Format("15:04"))
		}
		require.Equal(t, c.wantUTC, strings.Join(got, " "), "%+v", c)
	}
	require.Len(t, cronRuns(t, "CRON_TZ=Europe/Berlin\n@hourly q", "2026-10-24", 1), 24)
}

func TestCronDayFields(t *testing.T) {
	for spec, want := range map[string]string{ // 1 June 2026 is a Monday
		"* * 7": "7", "* * 5-7": "567", "* * 0-7": "1234567", "* * 1-7/2": "1357", "* * 2-7/2": "246",
		"* * 7-7": "7", "* * 0-0": "7", "* * 1,7": "17", "* Jun FRI-sun": "567", "* * */7": "7",
		"* * 1/2": "135", "2 * 7": "27", "2 * 1-7": "1234567", "*/2 * 1-3": "13", "2 * ?": "2",
	} {
		got := ""
		for _, j := range cronRuns(t, "CRON_TZ=UTC\n0 3 "+spec+" q", "2026-05-31", 7) {
			got += j.Due.Format("2")
		}
		require.Equal(t, want, got, spec)
	}
}

func TestCrontabFormattingDoesNotChangeTheJobs(t *testing.T) {
	want := cronRuns(t, "CRON_TZ=Asia/Tokyo\n0 3 * * 0 q a  b\n", "2026-05-31", 7)
	require.Len(t, want, 1)
	require.Equal(t, "a  b", string(want[0].Payload))
	for _, crontab := range []string{
		"\ufeffCRON_TZ=\"Asia/Tokyo\"\r\n 0\t3  * * 7\tq   a  b \r\n",
		"# weekly\rMAILTO=\"\"\rCRON_TZ = 'Asia/Tokyo'\r00 03 * * SUN q a  b",
	} {
		require.Equal(t, want, cronRuns(t, crontab, "2026-05-31", 7))
	}
	for crontab, want := range map[string]string{
		"TZ=UTC\n@daily q": "CRON_TZ", "0 0 * * 8 q": "day of week", "0 0 * * 1-7/0 q": "day of week", "0 0": "line 1",
	} {
		_, err := readCrontab(strings.NewReader(crontab))
		require.ErrorContains(t, err, want)
	}
}

func TestCrontabWarnsOfDayStepWithOtherDayField(t *testing.T) {
	for days, warnings := range map[string]int{"*/2 * 1": 1, "1-7 * */7": 1, "*/2 * *": 0, "* * */2": 0, "*/1 * 1": 0, "1-31/2 * 1": 0} {
		entries, err := readCrontab(strings.NewReader("0 3 " + days + " q"))
		require.NoError(t, err)
		require.Len(t, entries[0].warnings, warnings, days)
	}
}
