package main

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/textfile"
)

func TestJobsAndQueuesAreControlledFromTheCommandLine(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	c, cli := cluster.connect(), cluster.cli
	lease := func() []jobs.Record {
		leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Count: 10, For: time.Hour})
		require.NoError(t, err)
		return leased
	}
	for _, id := range []string{"a", "b", "c\x1b"} {
		cli(exitDone, "job submit hello --queue q --tries 1 --timeout 2h --id "+id, "^"+id[:1])
	}
	cli(exitDone, "queue pause q", "paused q")
	cli(exitDone, "queue list", `q +paused +3 `)
	require.Empty(t, lease())
	cli(exitDone, "queue resume q", "resumed q")
	for _, j := range lease() {
		require.Equal(t, 2*time.Hour, j.Timeout)
		require.NoError(t, c.Fail(t.Context(), &j, []byte("first\nlast\x1b\n")))
	}
	cli(exitDone, "job get a", `(?s)state: +failed.*hello.*last\\x1b`)
	cli(exitDone, "job get a --json", `"timeout_ms":7200000`)
	cli(exitDone, "job list --state failed", `c\\x1b +q +failed +1/1 +last\\x1b`)
	cli(exitDone, "job list --queue q --limit 1 --json", `^\{"id":"a".*\n$`)
	cli(exitFailed, "job get missing", "no such job")
	for _, mistake := range []string{"", "--queue=", "a --all", "a --queue q", "a --state failed", "--all --queue="} {
		cli(exitFailed, "job cancel "+mistake, "--queue")
	}
	cli(exitFailed, "job retry missing a", "retried a")
	cli(exitDone, "job cancel b", "canceled b")
	cli(exitDone, "job retry --all", "retried 1 job")
	cli(exitDone, "job cancel --queue q", "canceled 2 jobs")
	require.Empty(t, lease())
	cli(exitDone, "queue list", `mark +active +1 `)

	cli(exitFailed, "retention set --done 0", "15m")
	cli(exitDone, "retention set --done 2d", `done: +2d\nfailed: +7d`)
	s, err := c.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, 48*time.Hour, s.Retention.Done)
}

func TestBareControlCommandNameIsADataDirectory(t *testing.T) {
	for _, name := range []string{"job", "queue", "retention"} {
		for _, c := range controlCommands([]string{name}, std{}) {
			require.NotEqual(t, name, c.Name())
		}
		require.Equal(t, exitDone, run([]string{name, "-h"}, std{io.Discard, io.Discard}))
	}
}

func TestSchedulerAndAPIAppearAsMembers(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	c := cluster.connect()
	cluster.startAPI()
	cluster.role("schedule", apiTokenFile(t, "@yearly q\n"))
	await(t, "both have joined", func() bool {
		s, _ := c.Stats(t.Context())
		return len(s.Members) == 2 && s.Members[0].Info == "api" && s.Members[1].Info == "scheduler"
	})
}

func TestSecretsAndCertificatesMayHaveAByteOrderMark(t *testing.T) {
	cert := testserver.NewCertificate(t)
	for _, encode := range []func(string) string{
		func(s string) string { return "\ufeff" + s },
		func(s string) string { return "\xff\xfe" + strings.Join(strings.Split(s, ""), "\x00") + "\x00" },
	} {
		marked := func(file string) string {
			b, err := os.ReadFile(file)
			require.NoError(t, err)
			return apiTokenFile(t, encode(string(b)))
		}
		secret := apiTokenFile(t, encode(apiToken+"\r\n"))
		crt := marked(cert.CertFile)
		key := marked(cert.KeyFile)
		node, _, err := (&flags{failover: time.Second, secret: secret, cert: crt, key: key, ca: crt}).options(std{})
		require.NoError(t, err)
		require.Equal(t, apiToken, textfile.Secret(node.Secret))
		client, err := clientOptions("jobds://127.0.0.1?secret-file="+secret+"&tls-ca="+crt, std{})
		require.NoError(t, err)
		require.Equal(t, apiToken, textfile.Secret(client.Secret))
	}
}
