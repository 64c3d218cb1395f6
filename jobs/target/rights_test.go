package target_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/jobs/target"
)

// A script that is denied a command midway may already have stored the job's ID. If it were resent,
// the job would count as known and be lost.
func TestScriptIsResentWithoutKeysOnlyIfNeverStarted(t *testing.T) {
	for line, sends := range map[string]int32{
		"NOPERM ACL failure in script: User w has no permissions to run the 'srem' command": 1,
		"NOPERM User w has no permissions to access the 'jobs' key":                         2,
	} {
		var evals atomic.Int32
		s, addr, err := scripted.ListenTCP(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			if req.Verb() != "EVAL" {
				return scripted.Reply("*0\r\n")
			}
			evals.Add(1)
			return scripted.Refuse(line)
		}})
		require.NoError(t, err)
		a := submitted(t, open(t, "redis://w:x@"+addr, target.Options{}), "{\"id\":1,\"payload\":1}\n")
		require.EqualValues(t, 1, a.Failed)
		require.Equal(t, sends, evals.Load(), line)
		require.NoError(t, s.Close())
	}
}
