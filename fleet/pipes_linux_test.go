package main

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// A pipe in an argument is not replayed, so there is no failover once an attempt has emptied it.
func TestFailoverNeedsTheDataOfAnArgumentPipe(t *testing.T) {
	const reads, fails = "cat /dev/fd/3 >/dev/null; exit 1", "exit 1"
	for name, tc := range map[string]struct {
		first, arg, data string
		failsOver        bool
	}{
		"read":                 {reads, "@/dev/fd/3", "body", false},
		"read, as zsh says it": {reads, "--data=@/proc/self/fd/3", "body", false},
		"unread":               {fails, "@/dev/fd/3", "body", true},
		"always empty":         {reads, "@/dev/fd/3", "", true},
	} {
		t.Run(name, func(t *testing.T) {
			r, w := pipe(t)
			_, err := w.WriteString(tc.data)
			require.NoError(t, err)
			require.NoError(t, w.Close())

			var out bytes.Buffer
			c := process(t, "", tc.first, "printf got:; cat /dev/fd/3")
			c.Args = append(c.Args, "--", "/dev/fd/99999999999", "/dev/fd/900", tc.arg)
			c.ExtraFiles, c.Stdout = []*os.File{r}, &out
			require.NoError(t, c.Start())
			code, log := waitForExit(c)

			if tc.failsOver {
				require.Zero(t, code, log)
				require.Equal(t, "got:"+tc.data, out.String())
				return
			}
			require.Equal(t, exitFailed, code, log)
			require.Empty(t, out.String())
			require.Regexp(t, `cannot fail over to model "b": nothing is left to read in the pipe /.*/fd/3`, log)
		})
	}
}
