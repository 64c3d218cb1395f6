package redis

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// If the ACL denies MULTI, a cluster's script runs as soon as it arrives, and its reply may be its own.

func passAll(_ string, r interpose.Request) string { return r.Run() }

func TestWithoutMultiAScriptsOwnRefusalIsFinal(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	s.Text("ACL", "SETUSER", "default", "-multi")
	target := fmt.Sprint(slotOfKey("runs"), " ", secondMaster)

	for _, own := range []string{"MOVED " + target, "ASK " + target, "TRYAGAIN soon", "CLUSTERDOWN for now", "LOADING soon"} {
		onFakeCluster(t, s, passAll, func(t *testing.T, o Options) {
			const source = "if redis.call('INCR', KEYS[1]) == 1 then return redis.error_reply(ARGV[1]) end return 0"
			err := openFakeCluster(t, o).Do(bg, NewCmd("EVAL", source, 1, "runs", own))
			require.Equal(t, "1", s.Text("GET", "runs"), own)
			require.ErrorContains(t, err, own)
			require.NotErrorIs(t, err, fdengine.ErrNotSent, own)
		})
	}
}

// beforeExec cuts a write between a script and its EXEC.
func beforeExec(write []byte) int {
	before, found := bytes.CutSuffix(write, []byte(execRequest))
	if !found || !bytes.Contains(before, []byte("EVAL")) {
		return -1
	}
	return len(before)
}

func TestWithoutMultiAScriptCutBeforeExecIsInDoubt(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	s.Text("ACL", "SETUSER", "default", "-multi")

	onFakeCluster(t, s, passAll, func(t *testing.T, o Options) {
		cutter := memnet.WriteCutter{Keep: beforeExec, LoseReplies: true} // the client does not learn that MULTI was denied
		cutter.Arm()
		o.DialFunc = cutter.Wrap(o.DialFunc)

		err := openFakeCluster(t, o).Do(bg, NewCmd("EVAL", "return redis.call('INCR', KEYS[1])", 1, "runs"))
		require.Equal(t, "1", s.Text("GET", "runs"))
		requireFate(t, fdengine.MaybeExecuted, err)
	})
}
