package main

import (
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

// flagNames is generic, so that the module need not import the package of cobra's flags.
func flagNames[Flag any](visitAll func(func(*Flag))) (names []string) {
	visitAll(func(f *Flag) { names = append(names, reflect.ValueOf(f).Elem().FieldByName("Name").String()) })
	return names
}

func TestEveryFlagOfSubmitHasAResumeRule(t *testing.T) {
	names := append(flagNames(submitCommand(std{}, new(int)).Flags().VisitAll), fileName)
	require.ElementsMatch(t, names, slices.Collect(maps.Keys(resumeRules)), "mark each flag in resumeRules as must-match or free")
}

func TestResumeRefusesAChangeOfEachMustMatchFlag(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	to := "redis://" + s.Addr() + "?sidekiq=default&task=T"
	in, path := namedFile(t, "in.csv", "a,b\nc,d\ne,f\ng,h\n"), filepath.Join(t.TempDir(), "state")
	args := []string{"submit", "--to", to, "--resume", path, in}
	code, _, errs := jobsub("", append(args, "--limit", "1")...)
	require.Zero(t, code, errs)
	past, err := state.Load(path)
	require.NoError(t, err)
	require.Equal(t, map[string]string{"format": "csv", "queue": "default", "ids": "auto"}, past.Origin.Settings, "as released")

	changes := map[string]string{
		"to": "--to " + to + "2", "delimiter": "--delimiter ;", "header-line": "--header-line 2", "format": "--format tsv",
		"queue": "--queue q", "id-column": "--id-column a", "queue-column": "--queue-column a", "raw": "--raw", "replace": "--replace",
		"columns": "--columns a,b", "due-column": "--due-column a", "from-line": "--from-line 2", "payload": `--payload "${a}"`, "ids": "--ids always", fileName: "--ids always",
	}
	for name, rule := range resumeRules {
		if !rule.mustMatch {
			continue
		}
		require.Contains(t, changes, name)
		for _, mode := range []string{"--quiet", "--dry-run"} {
			code, _, errs := jobsub("", slices.Concat(args, strings.Fields(changes[name]), []string{mode})...)
			require.Equal(t, exitFailed, code, name)
			if rule.setting != nil {
				require.Regexp(t, "was begun with "+name+" |--"+name+" ", errs)
			}
		}
	}
	require.Equal(t, 1, s.Int("LLEN", "queue:default"))
}

// JSON cannot hold such a name, so a body=job has U+FFFD for each bad byte.
func TestANameThatIsNotUTF8ResumesAndVerifies(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for list, c := range map[string]struct{ file, flags string }{
		"queue": {"in.ndjson", "--queue gr\xfc\xdfe"},
		"file":  {"gr\xfc\xdfe.ndjson", ""},
		"ids":   {"gr\xfc\xdfe.ndjson", "--ids always"},
	} {
		in, path := namedFile(t, c.file, "{\"payload\":1}\n{\"payload\":2}\n"), filepath.Join(t.TempDir(), "state")
		args := slices.Concat([]string{"submit", "--to", "redis://" + s.Addr() + "?body=job&list=" + list, "--resume", path, in}, strings.Fields(c.flags))
		code, _, errs := jobsub("", append(args, "--limit", "1")...)
		require.Zero(t, code, errs)

		code, _, errs = jobsub("", append(args, "--verify")...)
		require.Zero(t, code, errs)
		require.Equal(t, 2, s.Int("LLEN", list))

		code, _, errs = jobsub("", slices.Concat(args[:6], []string{"--queue", "gr\xf6\xdfe"})...)
		require.Equal(t, exitFailed, code)
		require.Regexp(t, `was begun with queue "(default|gr\\xfc\\xdfe)"`, errs)
	}
}

func TestATubeVerifiesANameThatIsNotUTF8(t *testing.T) {
	t.Parallel()
	to := "beanstalk://" + testserver.StartBeanstalkd(t).Addr() + "/jobs?body=job"
	code, _, errs := jobsub("{\"payload\":1}\n", "submit", "--to", to, "--queue", "gr\xfc\xdfe", "--verify")
	require.Zero(t, code, errs)
}

func TestAStreamTellsApartNamesThatAreNotUTF8(t *testing.T) {
	t.Parallel()
	to := "redis://" + testserver.StartRedis(t, testserver.RedisOptions{}).Addr() + "?stream=jobs"
	const jobs = "{\"payload\":1}\n{\"payload\":2}\n"
	first := []string{"submit", "--to", to, "--resume", filepath.Join(t.TempDir(), "state"), namedFile(t, "m\xfcll.ndjson", jobs)}
	other := []string{"submit", "--to", to, namedFile(t, "m\xf6ll.ndjson", jobs)}
	for _, args := range [][]string{slices.Concat(first, []string{"--limit", "1"}), other, slices.Concat(first, []string{"--verify"})} {
		code, _, errs := jobsub("", args...)
		require.Zero(t, code, errs)
	}
}

func TestANegativeMaxOutageIsOneError(t *testing.T) {
	code, _, errs := jobsub("", "submit", "--max-outage=-1s", "--dry-run", "--to", "redis://127.0.0.1:1?list=a")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "--max-outage is -1s")
	require.NotContains(t, errs, "MaxOutage")
}
