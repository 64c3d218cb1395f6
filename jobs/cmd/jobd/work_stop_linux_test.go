package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// children returns the child processes of a process that the test has started.
func children(pid int) (all []int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for field := range strings.FieldsSeq(string(text)) {
			child, _ := strconv.Atoi(field)
			all = append(all, child)
		}
	}
	return all
}

// A command that exits with 0 at SIGTERM has completed its job only if it has not got that signal.
func TestStopOfTheWholeServiceCompletesNoJob(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		tries int
		all   bool
		want  jobs.State
	}{
		"all processes": {3, true, jobs.Waiting},
		"one try":       {1, true, jobs.Failed},
		"worker alone":  {3, false, jobs.Done},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := startNodes(t, 1, time.Second)
			c := cluster.connect()
			_, err := c.Submit(t.Context(), jobs.Job{ID: "j", Queue: "default", Tries: tc.tries})
			require.NoError(t, err)
			state := filepath.Join(t.TempDir(), "pids")
			worker := cluster.role("work", "--", "sh", "-c", `trap "exit 0" TERM; cat; echo $PPID $$ >"$0"; while test -e "$0"; do sleep 0.05; done`, state)
			var parent, command int
			await(t, "the command runs", func() bool {
				text, _ := os.ReadFile(state)
				n, _ := fmt.Sscan(string(text), &parent, &command)
				return n == 2
			})

			family := children(parent)
			require.NoError(t, worker.Signal(syscall.SIGTERM))
			if tc.all {
				for _, pid := range family {
					if pid != command {
						require.NoError(t, syscall.Kill(pid, syscall.SIGTERM))
					}
				}
				require.NoError(t, syscall.Kill(command, syscall.SIGTERM))
			}
			require.NoError(t, os.Remove(state))
			require.Zero(t, worker.exitCode())

			j, err := c.Get(t.Context(), "j")
			require.NoError(t, err)
			require.Equal(t, tc.want, j.State, worker.Output())
			require.Equal(t, tc.want == jobs.Waiting, j.Runs == 0)
		})
	}
}
