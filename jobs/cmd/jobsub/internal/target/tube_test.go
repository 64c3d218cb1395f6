package target_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/target"
)

func payloadsReadBack(t *testing.T, to target.Target) (payloads []string) {
	t.Helper()
	require.NoError(t, to.ReadBack(t.Context(), func(_, _, payload []byte) {
		payloads = append(payloads, string(payload))
	}))
	return payloads
}

func TestReadBackFindsEveryStateOfItsOwnTube(t *testing.T) {
	t.Parallel()
	server := testserver.StartBeanstalkd(t)
	to := open(t, tubeURL(server, "mine"), target.Options{ReadBack: true})
	submitted(t, open(t, tubeURL(server, "other"), target.Options{}), numbered(5000))
	submitted(t, to, "buried\nreserved\nready\n")
	submitted(t, open(t, tubeURL(server, "mine")+"?delay=1h", target.Options{}), "delayed\n")

	witness := testserver.AskTubes(t, server.Addr())
	witness.Ask("watch mine")
	id := strings.Fields(witness.Ask("reserve"))[1]
	require.Equal(t, "BURIED", witness.Ask("bury %s 0", id))
	witness.Ask("reserve")

	require.Equal(t, []string{"buried", "reserved", "ready", "delayed"}, payloadsReadBack(t, to))
	require.Equal(t, 4, witness.Stat("stats", "cmd-peek"))
}

func TestReadBackSkipsJobsThatAFullBinlogRefused(t *testing.T) {
	t.Parallel()
	binlog := t.TempDir()
	away := filepath.Join(t.TempDir(), "away")
	server := testserver.StartBeanstalkd(t, "-b", binlog, "-s", "8192")
	to := open(t, tubeURL(server, "default"), target.Options{ReadBack: true})
	witness := testserver.AskTubes(t, server.Addr())

	require.NoError(t, os.Rename(binlog, away)) // the server cannot add a file
	var reply string
	for range 200 {
		reply = witness.Ask("put 0 0 60 1\r\nx")
	}
	require.Equal(t, "OUT_OF_MEMORY", reply)
	require.NoError(t, os.Rename(away, binlog))

	require.Len(t, payloadsReadBack(t, to), witness.Stat("stats", "current-jobs-ready"))
}

func TestHugeServerLimitAdmitsLargeJobs(t *testing.T) {
	t.Parallel()
	server := testserver.StartBeanstalkd(t, "-z", "1000000000")
	body := strings.Repeat("x", 1<<17)

	a, v := submitAll(t, open(t, tubeURL(server, "in"), target.Options{ReadBack: true}), body+"\n")
	require.EqualValues(t, 1, a.Answered)
	require.Equal(t, submit.Verdict{}, v)
	require.Equal(t, 1, tubeJobs(t, server, "in")[body])
}
