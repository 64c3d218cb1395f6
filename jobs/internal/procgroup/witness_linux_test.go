package procgroup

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
)

// signalWitnesses sends SIGTERM to the witnesses among this process's children.
func signalWitnesses(t *testing.T) {
	files, _ := filepath.Glob("/proc/self/task/*/children")
	for _, file := range files {
		children, _ := os.ReadFile(file)
		for child := range strings.FieldsSeq(string(children)) {
			args, _ := os.ReadFile(fmt.Sprintf("/proc/%s/cmdline", child))
			if pid, _ := strconv.Atoi(child); strings.Contains(string(args), "\x00watchdog\x00") || strings.HasPrefix(string(args), echoName) {
				require.NoError(t, syscall.Kill(pid, syscall.SIGTERM))
			}
		}
	}
}

// The signal counts even if it reaches the witness after the command has exited, and without a shell.
func TestRunReportsASignalToAllProcesses(t *testing.T) {
	defer func(usual string) { shell = usual }(shell)
	for _, shell = range []string{shell, filepath.Join(t.TempDir(), "missing")} {
		calm := Command{Args: []string{"true"}}
		late := Command{Args: []string{"true"}, Settle: func() time.Duration {
			signalWitnesses(t)
			return time.Minute
		}}

		for range 2 {
			_, err := calm.Run(t.Context())
			require.NoError(t, err, shell)
			_, err = late.Run(t.Context())
			require.ErrorIs(t, err, ErrSignaled, shell)
		}
	}
}
